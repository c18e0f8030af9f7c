//go:build linux && e2e

package overload

import (
	"fmt"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/provider"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// memoryLimit is that of the shipped sidecar.
const memoryLimit = 256 << 20

// startLimitedFlood is startFlood for a node with memoryLimit, whose sink at /flaky is down.
func startLimitedFlood(t *testing.T, program string) *flood {
	f := startFlood(t, program, fmt.Sprint("GOMEMLIMIT=", memoryLimit/10*9))
	f.isDown.Store(true)
	return f
}

// watchMemory returns read, with a check that the node is within memoryLimit.
func (f *flood) watchMemory(read func() int64) func() int64 {
	return func() int64 {
		if own, unread := fleet.ReadMemory(f.node.Worker.PID, "RssAnon"), f.countUnread(); own+unread > memoryLimit {
			f.t.Fatalf("want the worker to stay within %d MiB, got %d, and %d in its sockets", memoryLimit>>20, own>>20, unread>>20)
		}
		return read()
	}
}

// countUnread returns the bytes that the node has not read from its connections to the server.
func (f *flood) countUnread() int64 {
	sum, err := countUnreadFrom(f.address)
	must(f.t, err)
	return sum
}

// countUnreadFrom returns the bytes that clients have not read from their connections to the server at address.
func countUnreadFrom(address string) (sum int64, err error) {
	table, err := os.ReadFile("/proc/net/tcp")
	if err != nil {
		return 0, err
	}
	port := fmt.Sprintf(":%04X", netip.MustParseAddrPort(address).Port())
	seen := map[string]bool{} // the table may repeat a socket if others open while it is read
	for line := range strings.Lines(string(table)) {
		if fields := strings.Fields(line); strings.HasSuffix(fields[2], port) && !seen[fields[1]] { // remote and local address
			seen[fields[1]] = true
			_, received, _ := strings.Cut(fields[4], ":")
			n, err := strconv.ParseInt(received, 16, 64)
			if err != nil {
				return 0, err
			}
			sum += n
		}
	}
	return sum, nil
}

func (f *flood) readMetric(name string) func() int64 {
	return func() int64 {
		values, err := f.node.Metrics(f.t.Context())
		must(f.t, err)
		return int64(values[name])
	}
}

// playFullBuffers sends twice the node's memory to feeds whose sink is down, each within its own buffer's limits.
func playFullBuffers(t *testing.T, program string) {
	const feeds, backlog, size, healthyBacklog = 200, 1000, 2600, 500
	f := startLimitedFlood(t, program)
	readBuffered := f.readMetric("drm_buffered_bytes")
	f.putCopies(websockets, "blocked", feeds, f.newFeed(websockets, backlog, size, "/flaky"))
	f.awaitCount("the feeds connect", feeds, f.opened.Load)
	close(f.begun)
	f.awaitCount("the buffers fill", memoryLimit/5, f.watchMemory(readBuffered))
	f.awaitCount("the sockets fill", feeds*32<<10, f.watchMemory(f.countUnread))
	f.putCopies(websockets, "healthy", 1, f.newFeed(websockets, healthyBacklog, size, "/sink"))
	f.awaitCount("a feed whose sink works delivers", healthyBacklog, f.watchMemory(f.delivered.Load))
	f.isDown.Store(false)
	f.awaitCount("all messages arrive", healthyBacklog+feeds*backlog, f.watchMemory(f.delivered.Load))
	wait.Until(t, "the buffers are empty", func() bool { return readBuffered() == 0 })
}

// playSnapshots sends each feed one list, while the sink is down. Parsed and split, they would take twice the memory.
func playSnapshots(t *testing.T, program string, k *kind) {
	const feeds, rows = 30, 30_000
	f := startLimitedFlood(t, program)
	spec := f.newFeed(k, 1, 0, "/flaky")
	f.putCopies(k, "book", feeds, addFields(spec, provider.Spec{"url": fmt.Sprint(spec["url"], "&rows=", rows), "items": "data"}))
	f.awaitCount("the feeds connect", feeds, f.opened.Load)
	close(f.begun)
	f.awaitCount("the lists are read", feeds, f.watchMemory(f.readMetric(fmt.Sprintf(`drm_messages_received_total{kind=%q}`, k.resourceKind))))
	f.isDown.Store(false)
	f.awaitCount("all rows arrive", feeds*rows, f.watchMemory(f.delivered.Load))
}
