package server

import (
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

func (n *node) setStale(stale *cluster.Stale) {
	n.set(func(n *node) { n.stats.Stale, n.info.Stale = stale, stale })
}

var staleSinceNoon = &cluster.Stale{Node: "a", Since: time.Date(2026, 11, 24, 12, 0, 0, 0, time.UTC), Stopped: true}

// The store never answers here, so each answer also shows that it was not waited for.
func TestEveryAnswerSaysThatTheViewIsStale(t *testing.T) {
	n := newNode()
	n.remember(t)
	n.add(cluster.ResourceInfo{Key: ws("a"), SpecRev: 1, Holder: "b", State: "unknown", Weight: 1})
	n.store.Cut(true)
	n.setStale(staleSinceNoon)
	for path, status := range map[string]int{
		"/v1/cluster": 200, "/v1/board": 200, "/v1/history": 200, "/v1/resources": 200, "/v1/resources/websocket/a": 200,
		"/v1/resources/websocket/other": 503, "/v1/locks": 503, "/readyz": 503, "/": 200,
	} {
		answer, body := n.ask(t, "GET", path, "Accept", "text/html")
		if answer.StatusCode != status || answer.Header.Get(staleHeader) != "2026-11-24T12:00:00Z" ||
			!strings.Contains(body, "no contact with etcd since 2026-11-24T12:00:00Z; it runs no resources") || strings.Contains(body, "are held") {
			t.Errorf("%s: %s, %v\n%s", path, answer.Status, answer.Header, body)
		}
	}
	if status, body := n.probe("/livez"); status != 200 {
		t.Errorf("/livez: %d %s", status, body)
	}
}

func TestTheStreamSaysThatTheViewIsStale(t *testing.T) {
	n := newNode()
	n.remember(t)
	server := httptest.NewServer(n.handler())
	defer server.Close()
	stream := n.read(t, server, "")
	defer stream.close()
	n.setStale(staleSinceNoon)
	stream.expect(`stale {"node":"a","since":"2026-11-24T12:00:00Z","stopped":true,"detail":`)
	n.setStale(nil)
	stream.expect("reset {}")
}
