package redistest

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/internal/testing/ports"
)

// SentinelGroup is a master called main, its replica and two sentinels, which never start a failover by themselves.
type SentinelGroup struct {
	Old, New *Server // the master before and after FailOver
	Leader   *Server // the sentinel that executes FailOver
	Lagging  *Server // a sentinel that never learns of the failover
}

// StartSentinelGroup runs a SentinelGroup until the test ends.
func StartSentinelGroup(t testing.TB) *SentinelGroup {
	t.Helper()
	g := &SentinelGroup{Old: Start(t), New: Start(t)}
	g.New.Follow(g.Old)
	g.Old.Do("ACL", "SETUSER", "default", "-slaveof", "-replicaof") // no test depends on when it would be demoted
	patient := "sentinel down-after-milliseconds main 600000\nsentinel failover-timeout main 600000"
	g.Leader = StartSentinel(t, "main", g.Old, patient)
	g.Lagging = StartSentinel(t, "main", g.Old, patient, "sentinel rename-command main PUBLISH none",
		"sentinel rename-command main SUBSCRIBE none", "sentinel rename-command main SLAVEOF none")
	return g
}

// Fields returns the spec fields that name the master by both sentinels.
func (g *SentinelGroup) Fields() string {
	return fmt.Sprintf(`"url": "redis://", "sentinel": {"master": "main", "addrs": [%q, %q]}`, g.Lagging.Addr, g.Leader.Addr)
}

// BeginFailover starts a planned failover.
func (g *SentinelGroup) BeginFailover() {
	g.Leader.t.Helper()
	g.Leader.WaitFor("begin a failover", func() bool {
		_, err := g.Leader.Process.Do("SENTINEL", "FAILOVER", "main")
		return err == nil
	})
}

// FailOver starts a planned failover, and waits until the leader names the new master. The old one keeps its role and
// its connections.
func (g *SentinelGroup) FailOver() {
	g.Leader.t.Helper()
	g.BeginFailover()
	g.Leader.WaitFor("name the new master", func() bool {
		at, err := redis.Strings(g.Leader.Do("SENTINEL", "get-master-addr-by-name", "main"), nil)
		return err == nil && strings.Join(at, ":") == g.New.Addr
	})
}

// StartShard runs a cluster until the test ends, with one master for all slots and its replica, which both members list
// in CLUSTER SLOTS. Only CLUSTER FAILOVER TAKEOVER promotes the replica. args are passed to both servers.
func StartShard(t testing.TB, args ...string) (master, replica *Server) {
	t.Helper()
	master, replica = startMembers(t, append(args, "--repl-ping-replica-period", "1"))
	master.Do("CLUSTER", "ADDSLOTSRANGE", 0, LastSlot)
	id := master.Do("CLUSTER", "MYID")
	replica.WaitFor("become a replica", func() bool {
		_, err := replica.Process.Do("CLUSTER", "REPLICATE", id)
		return err == nil
	})
	awaitCluster(master, replica)
	for _, s := range []*Server{master, replica} {
		s.WaitFor("list the replica", func() bool {
			master.Do("PUBLISH", "redistest", "") // carries the master's replication offset
			replica.Do("PUBLISH", "redistest", "")
			return strings.Count(fmt.Sprintf("%s", s.Do("CLUSTER", "SLOTS")), "127.0.0.1") == 2
		})
	}
	return master, replica
}

// startMembers runs two cluster members without slots, and introduces them to each other.
func startMembers(t testing.TB, args []string) (first, second *Server) {
	t.Helper()
	var bus string
	start := func() *Server {
		_, bus, _ = net.SplitHostPort(ports.Take(t, "127.0.0.1")) // Take returns a valid address
		return Start(t, append([]string{"--cluster-enabled", "yes", "--cluster-port", bus}, args...)...)
	}
	first, second = start(), start()
	host, port, _ := net.SplitHostPort(second.Addr)
	first.Do("CLUSTER", "MEET", host, port, bus)
	return first, second
}

// awaitCluster waits until both members know each other and accept commands.
func awaitCluster(first, second *Server) {
	first.t.Helper()
	for _, s := range []*Server{first, second} {
		s.WaitFor("form a cluster", func() bool {
			info, err := redis.String(s.Do("CLUSTER", "INFO"), nil)
			return err == nil && strings.Contains(info, "cluster_state:ok") && strings.Contains(info, "cluster_known_nodes:2")
		})
	}
}
