//go:build e2e

package redis

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/redistest"
)

// After a planned failover, a channel, a stream and a list are read from the new master.
func TestPlannedFailover(t *testing.T) {
	t.Parallel()
	g := redistest.StartSentinelGroup(t)
	w := newStreamFixture(t)
	server := "{" + g.Fields() + ", " + fastReconnect
	channel := w.node.hold("channel", server+`, "channels": ["c"]}`).awaitConnected()
	stream := w.node.hold("stream", server+`, "mode": "stream", "stream": {"key": "s", "block": "5m"}}`, w.newClaim("stream")).awaitConnected()
	list := w.node.hold("list", server+`, "mode": "list", "list": {"key": "l", "block": "5m"}}`).awaitConnected()
	g.FailOver()
	g.New.Do("XADD", "s", "1-0", "v", "a")
	g.New.Do("RPUSH", "l", "b")
	for _, h := range []*testRun{channel, stream, list} {
		h.awaitError(control.StateBackingOff, "the master has changed")
	}
	stream.expectEntry("1-0", "a")
	list.expectData("b")
	channel.expectGap("the master has changed")
	g.New.Do("PUBLISH", "c", "c")
	channel.expectData("c")
}

// A subscription's gap covers a message that was published to the new master while the old one still sent messages, and
// while the only sentinel in the spec still named the old one.
func TestGapCoversTheFailover(t *testing.T) {
	t.Parallel()
	g, n := redistest.StartSentinelGroup(t), newNode(t, nil)
	server := `"url": "redis://", "sentinel": {"master": "main", "addrs": ["` + g.Lagging.Addr + `"]}, "ping": {"interval": "100ms"}`
	h := n.hold("x", `{`+server+`, "channels": ["c"]}`).awaitConnected()
	g.FailOver()
	missedAt := time.Now()
	g.New.Do("PUBLISH", "c", "missed")
	// A gap usually begins at the last answered ping. One that follows this subscription, on the same connection, was
	// sent after the missed message.
	n.hold("y", `{`+server+`, "channels": ["d"]}`).awaitConnected()
	g.Old.WaitFor("a ping", func() bool {
		return strings.Contains(fmt.Sprintf("%s", g.Old.Do("CLIENT", "LIST", "TYPE", "pubsub")), "cmd=ping")
	})
	g.Old.Do("PUBLISH", "c", "late")
	h.expectData("late")
	g.Lagging.Do("SENTINEL", "REMOVE", "main")
	host, port, _ := strings.Cut(g.New.Addr, ":")
	g.Lagging.Do("SENTINEL", "MONITOR", "main", host, port, 1)
	if from, to := h.expectGap("connection lost"); from.After(missedAt) || to.Before(missedAt) {
		t.Errorf("the gap is from %s to %s, want it to cover %s", from, to, missedAt)
	}
}

// Every mode and the sink continue on the promoted replica after the member in url has died, although no redirect has
// ever named the replica.
func TestClusterOutlivesTheMemberInURL(t *testing.T) {
	t.Parallel()
	master, replica := redistest.StartShard(t)
	w := newStreamFixture(t)
	url := `"url": "` + master.URL() + `", `
	server := "{" + url + fastReconnect + `, "emit_gaps": false`
	channel := w.node.hold("channel", server+`, "channels": ["c"]}`).awaitConnected()
	sharded := w.node.hold("sharded", server+`, "mode": "sharded", "channels": ["c"]}`).awaitConnected()
	stream := w.node.hold("stream", server+`, "mode": "stream", "stream": {"key": "s"}}`, w.newClaim("stream")).awaitConnected()
	w.node.hold("list", server+`, "mode": "list", "list": {"key": "l"}, "sink": {"type": "redis", `+url+`"stream": "out"}}`).awaitConnected()
	master.WaitFor("be asked for the members", func() bool { // by a connection that has been closed since
		return strings.Contains(fmt.Sprintf("%s", master.Do("INFO", "commandstats")), "cmdstat_hello") &&
			!strings.Contains(fmt.Sprintf("%s", master.Do("CLIENT", "LIST")), "cmd=hello")
	})
	master.Kill()
	replica.Do("CLUSTER", "FAILOVER", "TAKEOVER")
	replica.WaitFor("accept writes", func() bool {
		_, err := replica.Process.Do("XADD", "s", "1-0", "v", "a")
		return err == nil
	})
	stream.expectEntry("1-0", "a")
	publishUntilReceived(replica, "PUBLISH", "c", "b")
	channel.expectData("b")
	publishUntilReceived(replica, "SPUBLISH", "c", "c")
	sharded.expectData("c")
	replica.Do("RPUSH", "l", "d")
	replica.WaitFor("get the element through the sink", func() bool { return replica.Do("XLEN", "out") == int64(1) })
}
