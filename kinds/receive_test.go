package kinds_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/kinds"
)

// serveFeed returns the url of a websocket that sends messages to each connection.
func serveFeed(t *testing.T, messages ...string) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		conn, err := (&websocket.Upgrader{}).Upgrade(w, r, nil)
		if err != nil {
			return
		}
		defer conn.Close()
		for _, m := range messages {
			_ = conn.WriteMessage(websocket.TextMessage, []byte(m))
		}
		_, _, _ = conn.ReadMessage() // until the client hangs up
	}))
	t.Cleanup(server.Close)
	return "ws" + server.URL[len("http"):]
}

func runNode(t *testing.T, o drm.Options, k kinds.Options) *drm.Node {
	t.Helper()
	o.TTL, k.AllowLoopback, k.Stdout = time.Minute, true, io.Discard
	node, err := drm.Open(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	kinds.Add(node, k)
	var running sync.WaitGroup
	running.Go(func() { _ = node.Run(context.Background()) })
	t.Cleanup(func() { node.Close(); running.Wait() })
	return node
}

func putFeed(t *testing.T, node *drm.Node, id, url string) {
	t.Helper()
	if err := node.Put(t.Context(), "websocket", id, map[string]any{"url": url, "sink": map[string]string{"type": "receive"}}); err != nil {
		t.Fatal(err)
	}
}

func TestReceiveThatPanicsOrRefuses(t *testing.T) {
	ctx, done := context.WithTimeout(t.Context(), long.Timeout())
	defer done()
	calls := make(chan string, 1000)
	panicked := false
	node := runNode(t, drm.Options{Prefix: "/receive/" + rand.Text() + "/"}, kinds.Options{Receive: func(_ context.Context, m kinds.Message) error {
		if m.Type == "drm.websocket.gap" { // it follows the batch of the refused message, wherever that ends
			return nil
		}
		calls <- string(m.Data)
		switch {
		case string(m.Data) == "poison":
			return drm.Permanent(errors.New("it can't be parsed"))
		case string(m.Data) == "bug" && !panicked:
			panicked = true
			panic("a bug")
		}
		return nil
	}})
	putFeed(t, node, "feed", serveFeed(t, "first", "poison", "bug", "last"))
	want := []string{"first", "poison", "bug", "bug", "last"}
	var got []string
	for len(got) < len(want) && ctx.Err() == nil {
		select {
		case m := <-calls:
			got = append(got, m)
		case <-ctx.Done():
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("Receive was called with %v, want %v", got, want)
	}
}

func TestReceiveBesideANodeWithout(t *testing.T) {
	ctx, done := context.WithTimeout(t.Context(), long.Timeout())
	defer done()
	warned, warn := context.WithCancel(t.Context())
	defer warn()
	const feeds = 8
	sources := make(chan string, 1000)
	runNode(t, drm.Options{ID: "sidecar", Prefix: "/beside/"}, kinds.Options{})
	node := runNode(t, drm.Options{ID: "program", Prefix: "/beside/", Log: slog.New(logWatcher{text: "has no Receive callback", found: warn})},
		kinds.Options{Receive: func(_ context.Context, m kinds.Message) error { sources <- m.Source; return nil }})
	select {
	case <-warned.Done():
	case <-ctx.Done():
		t.Fatal("the program is not warned of the other node")
	}
	url := serveFeed(t, "hello")
	for i := range feeds {
		putFeed(t, node, fmt.Sprint(i), url)
	}
	for got := map[string]bool{}; len(got) < feeds; {
		select {
		case source := <-sources:
			got[source] = true
		case <-ctx.Done():
			t.Fatalf("Receive got %d of %d feeds", len(got), feeds)
		}
	}
}

// logWatcher is a log handler that calls found when a given message is logged.
type logWatcher struct {
	slog.Handler
	text  string
	found func()
}

func (logWatcher) Enabled(context.Context, slog.Level) bool { return true }
func (s logWatcher) WithAttrs([]slog.Attr) slog.Handler     { return s }
func (s logWatcher) WithGroup(string) slog.Handler          { return s }

func (s logWatcher) Handle(_ context.Context, r slog.Record) error {
	if strings.Contains(r.Message, s.text) {
		s.found()
	}
	return nil
}
