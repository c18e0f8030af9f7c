//go:build linux && e2e

package overload

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/provider"
	"github.com/drm-cluster/drm/internal/testing/redistest"
)

// playStarvation gives a node far less CPU time than its feeds need for their pings or empty reads. One round
// of those takes longer than a renewal may, and the messages that the test waits for take about a TTL.
func playStarvation(t *testing.T, program string, k *kind) {
	const feeds, cores = 4000, 0.015
	var env []string
	if k == redisStreams {
		// With this share of a core, one garbage collection of these feeds lasts about as long as a renewal may. Nothing
		// holds the collector back, so the result would depend on whether a collection happens to be due.
		env = []string{"GOGC=off"}
	}
	f, publish := startFlood(t, program, env...), func() {}
	if k == redisStreams {
		server := redistest.Start(t)
		f.putCopies(k, "feed", feeds, provider.Spec{"url": server.URL(), "mode": "stream", "stream": provider.Spec{"key": "s", "block": "2s"}})
		f.awaitCount("the feeds connect", feeds, func() int64 { return int64(strings.Count(fmt.Sprintf("%s", server.Do("CLIENT", "LIST")), "cmd=x")) })
		publish = func() { server.Do("XADD", "s", "*", marker, 1) }
	} else {
		server, err := provider.Start(provider.Config{Period: time.Minute})
		must(t, err)
		t.Cleanup(server.Close)
		f.putCopies(k, "feed", feeds, provider.Spec{"url": server.Site.URL("ws", "/ws/feed"), "ping": provider.Spec{"interval": "2s"}})
		f.awaitCount("the feeds connect", feeds, func() int64 { return int64(server.ReadCounts().Open) })
	}

	t.Cleanup(f.node.Worker.LimitCPU(t.Context(), cores))
	countDelivered := func() int64 { return int64(strings.Count(f.node.Log(), marker)) } // the log has standard output too
	want := countDelivered() + feeds/2
	publish()
	f.awaitCount("the messages arrive", want, countDelivered)
}
