//go:build linux && e2e

package integration

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/redistest"
)

// A drain and its dry run name the feeds that lose buffered messages, and no other: not a feed whose sink works, one
// whose source waits, or one that can't move. The sinks then get the gap that the warning promises.
func TestDrainWarnsOfBufferedMessages(t *testing.T) {
	t.Parallel()
	redis := redistest.Start(t)
	w, r := newPopulatedWorld(t, 1, 0, "--balance=off"), newReceiver(t)
	api := httptest.NewServer(http.HandlerFunc(func(a http.ResponseWriter, _ *http.Request) { fmt.Fprint(a, "[1]") }))
	t.Cleanup(api.Close)
	sinkTo := func(path string) string {
		return fmt.Sprintf(`, "sink": {"type": "http", "url": %q, "retry": {"initial": "100ms", "max": "200ms"}}`, r.URL+path)
	}
	redis.Do("RPUSH", "queue", "waits")
	w.must(w.PutAll(w.ctx, map[string]string{
		websocketPath("blocked"):  w.spec("blocked", sinkTo("/refused/socket")),
		websocketPath("bound"):    w.spec("bound", sinkTo("/refused")+`, "requires": {"node": "n1"}`),
		websocketPath("flowing"):  w.spec("flowing", sinkTo("/in")),
		"resources/redis/channel": fmt.Sprintf(`{"url": %q, "channels": ["c"]%s}`, redis.URL(), sinkTo("/refused")),
		"resources/redis/list":    fmt.Sprintf(`{"url": %q, "mode": "list", "list": {"key": "queue"}%s}`, redis.URL(), sinkTo("/refused")),
		"resources/http_poll/api": fmt.Sprintf(`{"url": %q, "network": {"allow_http": true, "ports": [%s]}%s}`, api.URL, api.URL[len("http://127.0.0.1:"):], sinkTo("/refused")),
	}))
	w.eventually("five sinks are blocked", func() (bool, string) {
		w.rec.Send("hello")
		redis.Do("PUBLISH", "c", "hello")
		statuses, err := w.Client.Get(w.ctx, w.Prefix+"status/", clientv3.WithPrefix())
		w.must(err)
		text := fmt.Sprint(statuses.Kvs)
		return strings.Count(text, "sink_blocked") == 5, text
	})
	w.start("n2")

	want := []string{"redis/channel", "websocket/blocked"}
	var plan struct{ Discards []cluster.Key }
	_, answer := w.post(w.node(1), "/v1/nodes/n1/drain", `{"dry_run": true}`)
	w.must(json.Unmarshal([]byte(answer), &plan))
	if fmt.Sprint(plan.Discards) != fmt.Sprint(want) {
		t.Errorf("want the discards %v, got %s", want, answer)
	}
	for _, run := range []struct{ flag, pattern string }{
		{"--dry-run", `(?s)would discard the buffered messages of 2 feeds.*repair the sinks.*n1 would be drained of \d resources: \d to n2\n.*--force.*websocket/bound`},
		{"--wait=false", `(?s)discards the buffered messages of 2 feeds.*backfill.*n1 is being drained`},
	} {
		w.expectDrm(0, "n1    ready", "nodes")
		output, code := w.runDrm("drain", "n1", "--force", run.flag)
		var named []string
		for _, found := range regexp.MustCompile(`(?m)^  (\S+): .*503`).FindAllStringSubmatch(output, -1) {
			named = append(named, found[1])
		}
		if code != 0 || !slices.Equal(named, want) || !regexp.MustCompile(run.pattern).MatchString(output) {
			t.Fatalf("drm drain %s: want code 0, the feeds %v and %s; got code %d:\n%s", run.flag, want, run.pattern, code, output)
		}
	}

	w.expectLosses(want)
	close(r.fixed)
	w.awaitReceiver(r, "a gap for websocket/blocked", func() bool {
		for name, bodies := range r.bodies {
			if strings.HasPrefix(name, "/refused/socket") && strings.Contains(fmt.Sprint(bodies), "drm.websocket.gap") {
				return true
			}
		}
		return false
	})
}

// expectLosses waits until n1 has handed off all resources but one, and checks which feeds it has logged a loss for.
func (w *world) expectLosses(want []string) {
	w.t.Helper()
	w.eventually("only websocket/bound is left on n1", func() (bool, string) {
		held, err := w.CountClaims(w.ctx)
		w.must(err)
		return held["n1"] == 1, fmt.Sprint(held)
	})
	var lost []string
	w.eventually("n1 has logged its losses", func() (bool, string) {
		lost = nil
		for _, found := range regexp.MustCompile(`msg="messages lost".* kind=(\S+) resource=(\S+)`).FindAllStringSubmatch(w.node(0).Log(), -1) {
			lost = append(lost, found[1]+"/"+found[2])
		}
		return len(lost) >= len(want), fmt.Sprint(lost)
	})
	if slices.Sort(lost); !slices.Equal(lost, want) {
		w.t.Errorf("the warning named %v, but %v lost messages", want, lost)
	}
}
