package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/internal/testing/wait"
)

// A node lists 1,000 resources unless it is asked for more.
func TestTopShowsAsManyAsItsLimit(t *testing.T) {
	t.Parallel()
	const all = 1020
	// Each feed gets one message, whose time keeps it in the table.
	feed := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		conn, err := new(websocket.Upgrader).Upgrade(w, r, nil)
		if err != nil {
			return
		}
		defer conn.Close()
		for err = conn.WriteMessage(websocket.TextMessage, []byte("1")); err == nil; {
			_, _, err = conn.ReadMessage()
		}
	}))
	t.Cleanup(feed.Close)
	s := newTestCluster(t)
	specs := map[string]string{}
	for i := range all {
		specs[fmt.Sprint("resources/websocket/w", i)] = fmt.Sprintf(`{"url": "ws://%s/"}`, feed.Listener.Addr())
	}
	if err := s.PutAll(s.ctx, specs); err != nil {
		t.Fatal(err)
	}
	count := func(args string) int {
		_, stdout, _ := callDRM(s.env, strings.Fields(args)...)
		return strings.Count(stdout, "websocket/w")
	}
	s.start("a")
	wait.UntilState(t, "top shows all resources", func() (bool, string) {
		n := count("top --limit all")
		return n == all, fmt.Sprint(n, " rows")
	})
	for args, want := range map[string]int{"top": 20, "top --limit 0": 0, "top --limit 1010": 1010, "top -o json": 1000, "top -o json --limit all": all} {
		if got := count(args); got != want {
			t.Errorf("drm %s: want %d resources, got %d", args, want, got)
		}
	}
}
