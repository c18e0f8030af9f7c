//go:build linux && e2e

package integration

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/recorder"
)

// A source lists APIs to poll, and each of their items reaches the sink once, even if the node that holds the source
// and some polls is killed. The next holder follows changes to the list, and doesn't repeat recorded items.
func TestASourceOfPolls(t *testing.T) {
	t.Parallel()
	w := newPopulatedWorld(t, 2, 0)
	r := newReceiver(t)
	var later atomic.Bool // switches to another list, and adds an item to each API
	api := httptest.NewServer(http.HandlerFunc(func(a http.ResponseWriter, q *http.Request) {
		ids, items := "0123", fmt.Sprintf(`["%s early"`, q.URL.Path)
		if later.Load() {
			ids = "1234"
			if q.URL.Path != "/0" { // /0 may still be polled for a moment
				items += fmt.Sprintf(`, "%s late"`, q.URL.Path)
			}
		}
		if q.URL.Path != "/list" {
			fmt.Fprint(a, items+"]")
			return
		}
		fmt.Fprintf(a, `{"data": [{"id": %q}, {"id": %q}, {"id": %q}, {"id": %q}]}`, ids[:1], ids[1:2], ids[2:3], ids[3:])
	}))
	t.Cleanup(api.Close)
	_, port, _ := strings.Cut(api.Listener.Addr().String(), ":")
	usual := fmt.Sprintf(`"interval": "200ms", "min_interval": "100ms", "network": {"allow_http": true, "ports": [%s]}`, port)
	template := fmt.Sprintf(`{"url": "%s/" + id, "emit": "items", "sink": {"type": "http", "url": "%s/in"}, %s}`, api.URL, r.URL, usual)
	source := cluster.Key{Kind: "source", ID: "apis"}
	w.must(w.Put(w.ctx, cluster.ResourcePath(source), fmt.Sprintf(`{"url": "%s/list", "kind": "http_poll", "spec": %q, %s}`, api.URL, template, usual)))
	arrived := func(items string) {
		t.Helper()
		w.awaitReceiver(r, items, func() bool {
			var all []string
			for _, bodies := range r.bodies {
				for _, body := range bodies {
					_, item, _ := strings.Cut(body, `"data":"`)
					item, _, _ = strings.Cut(item, `"`)
					all = append(all, item)
				}
			}
			slices.Sort(all)
			return strings.Join(all, ", ") == items
		})
	}
	arrived("/0 early, /1 early, /2 early, /3 early")
	for _, id := range []string{"0", "1", "2", "3"} {
		w.awaitKeys(id+" on record", w.Prefix+"state/http_poll/"+id+"/poll", func(kv map[string]string) bool { return len(kv) == 1 })
	}
	claims, err := w.Claims(w.ctx)
	w.must(err)
	for _, n := range w.Nodes() {
		if n.ID == claims[source].Node {
			n.Worker.Kill()
			w.awaitProcessExit(n.Worker)
		}
	}
	later.Store(true)
	arrived("/0 early, /1 early, /1 late, /2 early, /2 late, /3 early, /3 late, /4 early, /4 late")
	w.awaitKeys("four polls", w.Prefix+"resources/http_poll/", func(kv map[string]string) bool {
		return len(kv) == 4 && kv[w.Prefix+"resources/http_poll/0"] == ""
	})
}

// A websocket's messages become events, and a webhook delivers each once, even if the websocket's holder is killed. A
// second websocket writes to a file.
func TestAWebsocketFeedsAWebhook(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	w := newPopulatedWorld(t, 2, 0, "--sink-dir="+dir)
	r := newReceiver(t)
	w.must(w.Put(w.ctx, cluster.ResourcePath(cluster.Key{Kind: "webhook", ID: "hook"}),
		fmt.Sprintf(`{"url": %q, "topics": ["feed"], "start": "oldest", "delivery": "at_least_once", "network": {"allow_http": true, "ports": [%s]}}`,
			r.URL+"/in", r.Listener.Addr().String()[len("127.0.0.1:"):])))
	specs := map[string]string{
		websocketPath("r0"): w.spec("r0", `, "subscribe": ["here"], "emit_gaps": false, "sink": {"type": "event", "topic": "feed", "batch": {"max": 50, "linger": "10ms"}}`),
		websocketPath("r1"): w.spec("r1", `, "subscribe": ["here"], "sink": {"type": "file", "path": "{kind}/{id}.jsonl"}`),
	}
	w.must(w.PutAll(w.ctx, specs))
	w.awaitAllHeld(2)
	arrived := func(texts ...string) {
		t.Helper()
		w.awaitReceiver(r, fmt.Sprint(texts), func() bool {
			missing := len(texts)
			for _, bodies := range r.bodies {
				for _, text := range texts {
					if strings.Contains(bodies[0], `"data":"`+text+`"`) {
						missing--
					}
				}
			}
			return missing == 0
		})
	}
	listening := func() {
		t.Helper()
		w.awaitRecord("both listen", func(r recorder.Record) bool {
			last := w.rec.Record().Last()
			return r.Open == 2 && last["r0"].Received > 0 && last["r1"].Received > 0
		})
	}
	listening()
	w.rec.Send("one")
	w.rec.Send("two")
	arrived("one", "two")
	claims, err := w.Claims(w.ctx)
	w.must(err)
	for _, n := range w.Nodes() {
		if n.ID == claims[websocketKey("r0")].Node {
			at := time.Now()
			lost := w.heldBy(n.ID)
			n.Worker.Kill()
			w.awaitReconnect(lost, 2, at)
		}
	}
	listening()
	w.rec.Send("three")
	arrived("three")
	if len(r.bodies) != 3 {
		t.Errorf("events %v, want one for each message", r.posts)
	}
	lines, err := filepath.Glob(filepath.Join(dir, "websocket", "r1.jsonl"))
	if err != nil || len(lines) != 1 {
		t.Errorf("files %v (%v)", lines, err)
	}
}
