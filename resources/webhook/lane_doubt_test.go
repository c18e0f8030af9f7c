package webhook

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/resources/internal/notice"
)

// Each blocked key gets one notice, also across a move. The deliveries of other keys are no recovery.
func TestBlockedKeysAreReported(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	published := make(chan events.Event, 9)
	r.runner.notifier.Publish = func(_ context.Context, es []events.Event, _ bool) []events.Receipt {
		published <- es[0]
		return make([]events.Receipt, len(es))
	}
	seen := map[string]bool{} // a topic ignores a repeated ID
	expect := func(want string) (n notice.Data) {
		t.Helper()
		for {
			select {
			case e := <-published:
				if seen[e.ID] {
					continue
				}
				seen[e.ID] = true
				err := json.Unmarshal(e.Data, &n)
				if got := strings.TrimSpace(strings.TrimPrefix(e.Type, "drm.webhook.") + " " + n.Event); err != nil || got != want {
					t.Fatalf("published %q (%v), want %q", got, err, want)
				}
				return n
			case <-r.ctx.Done():
				t.Fatalf("published nothing, want %q", want)
			}
		}
	}
	rec := newReceiver(t, func(w http.ResponseWriter, q *http.Request) {
		if q.Header.Get("Webhook-Id") < eventID(2) {
			w.WriteHeader(http.StatusGatewayTimeout)
		}
	})
	const fields = `, "ordering": "key", "ordering_key": "data.n % 3", "concurrency": 1, "notify": {"topic": "ops"}, "breaker": {"open_for": "1h"}`
	r.publish(0, 3)
	h := r.hold("w", rec.URL, fields)
	reason := expect("blocked t/e00000").Reason
	if !strings.Contains(reason, `ordering key "0"`) || !regexp.MustCompile(`drm replay webhook/w \w{16}~t~e00000 `).MatchString(reason) {
		t.Errorf("want the key and the command in the notice, got %q", reason)
	}
	r.awaitSettled("w", 2)
	h.stop()
	_ = h.wait()
	h = r.hold("w", rec.URL, fields)
	if err := h.awaitState(stateInDoubt); !strings.Contains(err.Error(), reason) {
		t.Errorf("want %q in the status, got %v", reason, err)
	}
	_, c := r.ledger("w")
	for i, want := range []string{"blocked t/e00001", "recovered"} {
		e := events.Event{Topic: "t", ID: eventID(i), At: c.At}
		r.put(cluster.AskPath(h.claim.Key, e.ID), fmt.Sprintf(`{"do": "drop", "event": %q}`, e.Ref()))
		expect(want)
	}
}

func TestEventsThatBlockOthers(t *testing.T) {
	doubt := outcome{effect: inDoubt, err: errors.New("EOF")}
	for name, c := range map[string]struct {
		ordering, policy string
		outcome          outcome
		othersInDoubt    int
		blocks           bool
	}{
		"key":            {orderKey, doubtHold, doubt, 0, true},
		"strict":         {orderStrict, doubtHold, doubt, 0, true},
		"no ordering":    {orderNone, doubtHold, doubt, maxUnsettled - 2, false},
		"full lane":      {orderNone, doubtHold, doubt, maxUnsettled - 1, true},
		"a probe is due": {orderStrict, doubtProbe, doubt, 0, false},
		"dead letter":    {orderStrict, doubtHold, outcome{effect: unsendable, err: doubt.err}, 0, false},
	} {
		b := newLaneFixture(t, func(s *spec) { s.Concurrency, s.Ordering, s.InDoubt = 1, c.ordering, c.policy })
		b.finish(b.startReady()[0], c.outcome)
		b.lane.numInDoubt += c.othersInDoubt
		if got := b.lane.findBlocker() != nil; got != c.blocks {
			t.Errorf("%s: want a blocker: %v, got %v", name, c.blocks, got)
		}
		if c.policy != doubtProbe {
			continue
		}
		d := b.lane.unsettled[b.ref(0)]
		d.probes = maxProbes - 1
		if b.lane.finishProbe(d, probeUnknown, doubt.err, b.now); b.lane.findBlocker() != d {
			t.Errorf("want a blocker after the last probe, got none")
		}
	}
}
