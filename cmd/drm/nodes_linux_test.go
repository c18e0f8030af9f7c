package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/wait"
)

func TestRebalanceNamesRefusedMoves(t *testing.T) {
	t.Parallel()
	const feeds = 10
	var isRepaired atomic.Bool
	sink := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if !isRepaired.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	defer sink.Close()
	s := newTestCluster(t)
	s.startNode("a")
	for i := range feeds {
		s.put("websocket", fmt.Sprint("r", i), fmt.Sprintf(`, "sink": {"type": "http", "url": %q, "retry": {"max": "1s"}}`, sink.URL))
	}
	wait.Until(t, "a message in each buffer", func() bool {
		s.rec.Send("kept")
		_, stdout, _ := callDRM(s.env, "get")
		return strings.Count(stdout, "sink_blocked") == feeds
	})
	awaitPlan := func(text string, times int) {
		t.Helper()
		wait.UntilState(t, fmt.Sprintf("%q %d times", text, times), func() (bool, string) {
			_, stdout, stderr := callDRM(s.env, "rebalance", "--dry-run")
			return strings.Count(stdout, text) == times, stdout + stderr
		})
	}
	s.startNode("b")
	awaitPlan("refused: a repair keeps its buffer, and drm drain gives it up\n", feeds/2)
	isRepaired.Store(true)
	awaitPlan("No moves are planned", 1)
}
