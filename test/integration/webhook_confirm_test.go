//go:build linux && e2e

package integration

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// killEvents publishes events that the webhook shop makes dead letters, and returns their refs.
func (w *world) killEvents(ids ...string) (refs []string) {
	w.t.Helper()
	for _, id := range ids {
		w.must(w.Put(w.ctx, "topics/t/"+id, "1"))
		w.awaitWebhookState("shop", "dead/", "~"+id)
		refs = append(refs, w.findInOutput(`"event": "(.*)"`, "deliveries", "webhook/shop", id, "-o", "json"))
	}
	return refs
}

// findInOutput runs drm, and returns the first group of a pattern in its output.
func (w *world) findInOutput(pattern string, args ...string) string {
	w.t.Helper()
	output, _ := w.runDrm(args...)
	found := regexp.MustCompile(pattern).FindStringSubmatch(output)
	if found == nil {
		w.t.Fatalf("drm %s: %s\nwant %s", strings.Join(args, " "), output, pattern)
	}
	return found[1]
}

// The command line does what its dry run has shown, and sends a dead letter once for several operators.
func TestReplaysAndDropsAreThoseConfirmed(t *testing.T) {
	t.Parallel()
	for _, holder := range []string{"this release", "the last release"} {
		t.Run(holder, func(t *testing.T) {
			t.Parallel()
			w, r, isOld := newWorld(t, etcdtest.Start(t).Endpoints()), newReceiver(t), holder == "the last release"
			if isOld {
				long.SkipUnlessLong(t) // the release is compiled for this test
				w.Program = buildLastRelease(t)
			}
			w.putWebhookWithSchedule(`["1ms"]`, "shop", r.URL+"/refused", "once")
			w.start(nodeID(0))
			const asOf = `--as-of (\d+)`
			w.killEvents("a1", "a2")
			w.expectDrm(0, "2 events dropped", "drop", "webhook/shop", "--all-dead", "--as-of", w.findInOutput(asOf, "drop", "webhook/shop", "--all-dead", "--dry-run"))
			w.killEvents("b1", "b2")
			rev := w.findInOutput(asOf, "drop", "webhook", "--all-dead", "--dry-run")
			refs := w.killEvents("c1", "c2", "c3")
			if isOld {
				w.expectDrm(1, "the holder runs 0.7", "drop", "webhook/shop", "--all-dead", "--as-of", rev)
				w.expectDrm(0, "2 events dropped", "drop", "webhook/shop", "b1", "b2")
			} else {
				w.expectDrm(0, "2 events selected in 1 webhook; 2 dropped", "drop", "webhook", "--all-dead", "--as-of", rev)
			}
			w.expectDrm(0, "3 dead", "deliveries", "webhook/shop")

			close(r.fixed)
			var operators sync.WaitGroup
			for range 4 {
				operators.Go(func() { w.runDrm("replay", "webhook/shop", refs[0]) })
			}
			operators.Wait()
			w.awaitPosts(r, "/refused c1", 2)
			w.awaitDelivered("shop", "t/c3")
			w.expectDrm(1, "it was delivered", "replay", "webhook/shop", refs[0])
			if got := r.count("/refused c1") - 1; got != 1 {
				t.Errorf("five operators have sent the event %d times; want once", got)
			}
			w.expectDrm(0, "1 had been delivered or dropped before", "replay", "webhook/shop", refs[0], "--again")
			w.awaitPosts(r, "/refused c1", 3)
		})
	}
}

// The command line and the API refuse at once to ask a webhook that has no run, and say why.
func TestRequestsNeedARunningWebhook(t *testing.T) {
	t.Parallel()
	w := newWorld(t, etcdtest.Start(t).Endpoints())
	const valid = `"url": "https://127.0.0.1:1/", "topics": ["t"]`
	cases := map[string]struct{ fields, want string }{
		"paused":     {`, "paused": true`, "no node holds webhook/paused: paused"},
		"unassigned": {`, "requires": {"zone": "none"}`, "no node holds webhook/unassigned: requires"},
		"invalid":    {`, "concurrency": "many"`, "doesn't run: invalid"},
		"failed":     {"", "is backing off"},
	}
	for id, c := range cases {
		put, err := w.Client.Put(w.ctx, w.Prefix+"resources/webhook/"+id, "{"+valid+c.fields+"}")
		w.must(err)
		if id == "failed" { // the node continues the backoff of an earlier holder
			w.must(w.Put(w.ctx, "status/webhook/failed", fmt.Sprintf(`{"node": "earlier", "state": "failed", "last_error": "no", "attempts": 1,
				"spec_revision": %d, "retry_after": "1h", "next_try": %q}`, put.Header.Revision, time.Now().Add(time.Hour).Format(time.RFC3339))))
		}
	}
	n := w.start(nodeID(0))
	w.awaitKeys("the node's two statuses", w.Prefix+"status/webhook/", func(kv map[string]string) bool {
		return strings.Count(fmt.Sprint(kv), `"node":"`+n.ID+`"`) == 2
	})
	for id, c := range cases {
		for verb, body := range map[string]string{"replay": `{"all": "dead"}`, "drop": `{"all": "dead"}`, "test": ""} {
			if status, answer := w.post(n, "/v1/resources/webhook/"+id+"/"+verb, body); status != http.StatusConflict || !strings.Contains(answer, c.want) {
				t.Errorf("%s of %s: %d %s; want 409 and %q", verb, id, status, answer, c.want)
			}
		}
		w.expectDrm(1, c.want, "replay", "webhook/"+id, "--all-dead")
	}
}
