package server

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control/history"
	"github.com/drm-cluster/drm/lease"
)

// emptyRangeStore is a store whose auxiliary ranges are always empty.
type emptyRangeStore struct{ *clustertest.Memory }

func (m emptyRangeStore) FollowRange(ctx context.Context, _ lease.Range, out chan<- cluster.Batch) error {
	for ctx.Err() == nil {
		out <- cluster.Batch{Rev: m.Rev()}
		_ = times.Sleep(ctx, time.Millisecond)
	}
	return ctx.Err()
}

// startHistory records the history of the node's store until the test ends.
func (n *node) startHistory(t *testing.T) {
	n.past = history.New(emptyRangeStore{n.memory}, nil, func() string { return "" })
	ctx, cancel := context.WithCancel(context.Background())
	var following sync.WaitGroup
	t.Cleanup(func() { cancel(); following.Wait() })
	batches, listed := make(chan cluster.Batch), make(chan struct{})
	following.Go(func() { _ = n.past.Run(ctx) })
	following.Go(func() { _ = n.past.WrapStore(n.store).Follow(ctx, batches); close(batches) })
	following.Go(func() {
		<-batches
		close(listed)
		for range batches {
		}
	})
	<-listed
	for {
		_, _, more := n.past.Changes(0)
		if n.past.Query(history.Query{}) != nil { // the start has completed
			return
		}
		<-more
	}
}

func TestHistory(t *testing.T) {
	n := newNode()
	n.past = history.New(emptyRangeStore{n.memory}, nil, func() string { return "" })
	if answer, body := n.request(t, "GET", "/v1/history"); answer.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("before anything is known: %s %s", answer.Status, body)
	}
	n.startHistory(t)
	n.memory.Put("nodes/a", `{"term":1,"weight":1}`)
	for _, id := range []string{"1", "2", "3"} {
		n.memory.Put("resources/x/"+id, `{}`)
	}
	rev := n.memory.Rev()
	for query, want := range map[string]string{
		"":                                   "[began  0 0] [joined a 0 0] [put  3 3] ",
		"&moves=2&node=":                     "[began  0 0] [joined a 0 0] [put  3 2] ",
		"&since=1m&resource=x/2":             "[put  1 1] ",
		"&node=a":                            "[joined a 0 0] ",
		"&until=1m":                          "",
		"&since=2026-01-01T00:00:00Z&node=b": "",
	} {
		var reported history.Result
		n.get(t, fmt.Sprintf("/v1/history?at=%d%s", rev, query), &reported)
		got := ""
		for _, e := range reported.Entries {
			got += fmt.Sprintf("[%s %s %d %d] ", e.What, e.Node, e.Count, len(e.Moves))
		}
		if got != want || reported.Rev < rev {
			t.Errorf("%q: %s as of %d, want %s as of %d", query, got, reported.Rev, want, rev)
		}
	}

	var all history.Result
	n.get(t, "/v1/history?moves=0", &all)
	var put history.Entry
	n.get(t, fmt.Sprintf("/v1/history/%d?after=1&limit=1", all.Entries[2].ID), &put)
	if put.Count != 3 || len(put.Moves) != 1 || put.Moves[0].Resource != "x/2" {
		t.Errorf("the second move of three: %+v", put)
	}
	for path, status := range map[string]int{
		"/v1/history?since=yesterday": 400, "/v1/history?moves=-1": 400, "/v1/history?at=x": 400, "/v1/history?sinec=1m": 400,
		"/v1/history/999999": 404, "/v1/history/x": 400, "/v1/history/1?limit=some": 400,
	} {
		if answer, body := n.request(t, "GET", path); answer.StatusCode != status {
			t.Errorf("%s: %s %s", path, answer.Status, body)
		}
	}
}

// changeReader reads the change stream of a node.
type changeReader struct {
	t     *testing.T
	lines *bufio.Scanner
	close func()
	last  string // the last event ID
}

func (n *node) openChanges(t *testing.T, server *httptest.Server, last string) *changeReader {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL+"/v1/changes", nil)
	if err != nil {
		t.Fatal(err)
	}
	if last != "" {
		request.Header.Set("Last-Event-ID", last)
	}
	answer, err := server.Client().Do(request)
	if err != nil {
		t.Fatal(err)
	}
	if got := answer.Header.Get("Content-Type"); got != "text/event-stream" {
		t.Fatalf("%s, of type %s", answer.Status, got)
	}
	return &changeReader{t: t, lines: bufio.NewScanner(answer.Body), close: func() { answer.Body.Close() }}
}

// next returns the next event other than "now".
func (r *changeReader) next() (event string) {
	r.t.Helper()
	for r.lines.Scan() {
		field, value, _ := strings.Cut(r.lines.Text(), ": ")
		switch field {
		case "id":
			r.last = value
		case "event":
			event = value
		case "data":
			if event != "now" {
				return event + " " + value
			}
		}
	}
	r.t.Fatalf("the stream ends: %v", r.lines.Err())
	return ""
}

func (r *changeReader) expect(events ...string) {
	r.t.Helper()
	for _, want := range events {
		if got := r.next(); !strings.HasPrefix(got, want) {
			r.t.Errorf("got %s\nwant %s…", got, want)
		}
	}
}

// A client receives every change, and can resume on another node where it left off.
func TestChanges(t *testing.T) {
	n := newNode()
	n.startHistory(t)
	server := httptest.NewServer(n.handler())
	defer server.Close()
	first := n.openChanges(t, server, "")
	first.lines.Scan() // the start has completed
	n.set(func(n *node) { n.add(cluster.ResourceInfo{Key: ws("a"), SpecRev: 1, State: "pending", Weight: 1}) })
	n.memory.Put("resources/websocket/a", `{}`)
	first.expect(`resource {"resource":"websocket/a","phase":"pending","state":"pending"}`, `history {"id":"`)
	n.set(func(n *node) { delete(n.resources, ws("a")) })
	n.memory.Delete("resources/websocket/a")
	first.expect(`resource {"resource":"websocket/a","removed":true}`, `history {"id":"`)
	first.close()

	for missed := range 3 {
		n.memory.Put(fmt.Sprintf("resources/websocket/missed-%d", missed), `{}`)
	}
	again := n.openChanges(t, server, first.last)
	defer again.close()
	for got := ""; !strings.Contains(got, "missed-2"); {
		got = again.next()
	}
	old := n.openChanges(t, server, "0")
	defer old.close()
	old.expect("reset {}")
}

// The parameter limit takes the values of the flag --limit, and never exceeds the maximum of its route.
func TestLimitParam(t *testing.T) {
	for text, want := range map[string]int{"": 20, "7": 7, "101": 100, "0": 100, "-1": 100, "all": 100} {
		if got, err := ParseLimitParam(url.Values{"limit": {text}}, 20, 100); got != want || err != nil {
			t.Errorf("limit=%s is %d, %v; want %d", text, got, err, want)
		}
	}
}
