package server

import (
	"bufio"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/cluster"
)

// reader reads the stream of changes of a node.
type reader struct {
	t     *testing.T
	lines *bufio.Scanner
	close func()
	last  string // id
}

func (n *node) read(t *testing.T, server *httptest.Server, last string) *reader {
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
	return &reader{t: t, lines: bufio.NewScanner(answer.Body), close: func() { answer.Body.Close() }}
}

// next returns the next event that is not now.
func (r *reader) next() (event string) {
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

func (r *reader) expect(events ...string) {
	r.t.Helper()
	for _, want := range events {
		if got := r.next(); !strings.HasPrefix(got, want) {
			r.t.Errorf("it tells %s\nwant %s…", got, want)
		}
	}
}

// Whoever follows the changes hears of each, and goes on at another node where he was.
func TestChanges(t *testing.T) {
	n := newNode()
	n.remember(t)
	server := httptest.NewServer(n.handler())
	defer server.Close()
	first := n.read(t, server, "")
	first.lines.Scan() // it has begun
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
	again := n.read(t, server, first.last)
	defer again.close()
	for got := ""; !strings.Contains(got, "missed-2"); {
		got = again.next()
	}
	old := n.read(t, server, "0")
	defer old.close()
	old.expect("reset {}")
}
