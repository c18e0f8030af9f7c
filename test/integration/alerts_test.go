//go:build linux

package integration

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/test/etcdtest"
	"github.com/drm-cluster/drm/test/fleet"
	"github.com/drm-cluster/drm/test/long"
)

// A node that is gone, all of them, and a websocket that is answered 404 for long have alerts, which end once all is
// well.
func TestAlertsFireAndEnd(t *testing.T) {
	t.Parallel()
	w := onEtcd(t, 3, 3)
	m := startMonitor(w)
	nodes, addresses := map[string]*fleet.Node{}, map[string]string{}
	for _, n := range w.Nodes() {
		nodes[n.ID], addresses[n.ID] = n, n.Address
	}
	m.scrape(addresses)
	restart := func(id string) {
		nodes[id] = w.start(id)
		addresses[id] = nodes[id].Address
		m.scrape(addresses)
	}
	die := func(id string) { nodes[id].Lose() }

	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	w.must(w.Put(w.ctx, path("refused"), fmt.Sprintf(`{"url": %q}`, strings.Replace(server.URL, "http", "ws", 1))))
	m.fires("DrmResourceFailing websocket", true)
	long.Only(t) // the rest waits for leases to expire
	die("n3")
	m.fires("DrmNodeGone n3", true)
	restart("n3")
	m.fires("DrmNodeGone n3", false)
	w.must(w.Delete(w.ctx, path("refused")))
	m.fires("DrmResourceFailing websocket", false)

	for id := range nodes {
		die(id)
	}
	m.fires("DrmAllNodesGone ", true)
	for id := range nodes {
		restart(id)
	}
	w.allHeld(3)
	w.eventually("no alert fires", func() (bool, string) {
		now := m.firing()
		return len(now) == 0, fmt.Sprint(now)
	})
}

// Nodes tell how full etcd is, before it takes no more claims.
func TestHowFullEtcdIs(t *testing.T) {
	t.Parallel()
	const quota = 1 << 30
	w := newWorld(t, etcdtest.Start(t, fmt.Sprint("--quota-backend-bytes=", quota)).Endpoints())
	n := w.start("n1")
	w.eventually("the node has asked etcd", func() (bool, string) {
		figures, err := n.Metrics(w.ctx)
		w.must(err)
		used, of := figures["drm_etcd_used_bytes"], figures["drm_etcd_quota_bytes"]
		return used > 0 && of == quota, fmt.Sprintf("%v of %v", used, of)
	})
}
