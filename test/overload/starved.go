//go:build linux && e2e

package overload

import (
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/test/provider"
)

// playStarvation gives a node far less CPU time than the pings of its websockets need. One round of them takes longer
// than a renewal may, and the provider needs a TTL to send the messages that the test waits for.
func playStarvation(t *testing.T, program string) {
	const feeds, cores = 4000, 0.015
	server, err := provider.Start(provider.Config{Period: time.Minute})
	must(t, err)
	t.Cleanup(server.Close)
	f := startFlood(t, program)
	f.putCopies(websockets, "feed", feeds, provider.Spec{"url": server.Site.URL("ws", "/ws/feed"), "ping": provider.Spec{"interval": "2s"}})
	f.awaitCount("the feeds connect", feeds, func() int64 { return int64(server.ReadCounts().Open) })

	t.Cleanup(f.node.Worker.LimitCPU(t.Context(), cores))
	countDelivered := func() int64 { return int64(strings.Count(f.node.Log(), marker)) } // the log has standard output too
	f.awaitCount("the messages arrive", countDelivered()+feeds/2, countDelivered)
}
