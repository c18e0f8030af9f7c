//go:build e2e

package redis

import (
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/redistest"
)

// pickyReceiver is an HTTP receiver that rejects the data "bad", and everything once it is broken. A test
// replaces a broken receiver instead of repairing it, because a request that a stopped run has abandoned may still
// reach the handler.
type pickyReceiver struct {
	field    string // for the spec
	broken   atomic.Bool
	accepted chan string
}

func newPickyReceiver(t *testing.T) *pickyReceiver {
	r := &pickyReceiver{accepted: make(chan string, 1000)}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		body, _ := io.ReadAll(request.Body)
		switch {
		case request.Header.Get("drm-gap") != "" && !r.broken.Load():
			r.accepted <- "gap"
		case r.broken.Load() || string(body) == "bad":
			http.Error(w, "no client certificate", http.StatusBadRequest)
		default:
			r.accepted <- string(body)
		}
	}))
	t.Cleanup(server.Close)
	r.field = `, "sink": {"type": "http", "url": "` + server.URL + `", "format": "raw", "retry": {"initial": "10ms", "max": "20ms"}}`
	return r
}

// expect checks the next messages that the receiver accepts.
func (r *pickyReceiver) expect(t *testing.T, want ...string) {
	t.Helper()
	for _, text := range want {
		if got := receive(t, r.accepted, "nothing was accepted"); got != text {
			t.Fatalf("the receiver got %s, want %s of %s", got, text, want)
		}
	}
}

// A sink that rejects everything takes nothing from a list. A bad element waits for the next one, also with batches of
// one, and is then dropped.
func TestListWaitsForARejectingSink(t *testing.T) {
	t.Parallel()
	s, n, r := redistest.Start(t), newNode(t, nil), newPickyReceiver(t)
	r.broken.Store(true)
	s.Do("RPUSH", "jobs", "1", "2", "3")
	h := runList(n, s, `"key": "jobs", "count": 1`, r.field)
	h.awaitError(control.StateSinkBlocked, "400 Bad Request: no client certificate")
	awaitList(s, "{jobs}:drm:q", "1", "2", "3")
	h.stop()
	awaitList(s, "jobs", "1", "2", "3")

	r = newPickyReceiver(t)
	s.Do("RPUSH", "jobs", "bad")
	runList(n, s, `"key": "jobs", "count": 1`, r.field)
	r.expect(t, "1", "2", "3")
	awaitList(s, "{jobs}:drm:q", "bad")
	s.Do("RPUSH", "jobs", "4")
	r.expect(t, "4", "gap")
	awaitList(s, "{jobs}:drm:q")
}

// An element that replaces a rejected one in the processing list is not removed in its place.
func TestListChangesWhileAnElementWaits(t *testing.T) {
	t.Parallel()
	s, n, r := redistest.Start(t), newNode(t, nil), newPickyReceiver(t)
	s.Do("RPUSH", "jobs", "bad")
	runList(n, s, `"key": "jobs"`, r.field).awaitState(control.StateSinkBlocked)
	s.Do("LSET", "{jobs}:drm:q", 0, "other")
	s.Do("RPUSH", "jobs", "1")
	r.expect(t, "1", "gap", "other")
}

// The stored cursor of a stream stays before the entries that the sink rejects.
func TestStreamWaitsForARejectingSink(t *testing.T) {
	t.Parallel()
	w, r := newStreamFixture(t), newPickyReceiver(t)
	w.extraFields = `, "transform": "data.v"` + r.field
	h := w.runStream("").awaitConnected()
	w.add("1-0", "a")
	r.expect(t, "a")
	w.awaitCursor("1-0") // the last write of a run may be too late on a busy machine
	r.broken.Store(true)
	w.add("2-0", "b")
	h.awaitState(control.StateSinkBlocked)
	h.stop()

	r = newPickyReceiver(t)
	w.extraFields = `, "transform": "data.v"` + r.field
	w.runStream("")
	r.expect(t, "b")
}

// items and id work as in the other kinds. Without an id of its own, an item of an entry has the entry's and its index.
func TestItemsAndID(t *testing.T) {
	t.Parallel()
	w := newStreamFixture(t)
	w.extraFields = `, "items": "fromJSON(data.v)", "id": "data.id"`
	h := w.runStream("").awaitConnected()
	w.add("1-0", `[{"id": "a"}, {"n": 2}]`)
	for _, want := range []string{"a", "1-0-1"} {
		if e := h.nextEvent(); e["id"] != want {
			t.Errorf("got %v, want the id %s", e, want)
		}
	}
}
