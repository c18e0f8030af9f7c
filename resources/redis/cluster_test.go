//go:build e2e

package redis

import (
	"fmt"
	"testing"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/internal/testing/redistest"
)

// nameOnSecondNode returns a name with a hash tag whose slot belongs to the second of two cluster members.
func nameOnSecondNode(t *testing.T, s *redistest.Server, of string) (name string, slot int64) {
	t.Helper()
	for i := 0; ; i++ {
		name = fmt.Sprintf("{%s%d}.feed", of, i)
		slot, err := redis.Int64(s.Do("CLUSTER", "KEYSLOT", name), nil)
		if err != nil {
			t.Fatal(err)
		}
		if slot > redistest.LastSlot/2 {
			return name, slot
		}
	}
}

// Shard channels are found by following redirects, even if one resource's channels are on both members, and again after
// a slot has moved. The time in between is reported as a gap.
func TestShardedChannelsOfACluster(t *testing.T) {
	t.Parallel()
	first, second := redistest.StartCluster(t)
	moved, slot := nameOnSecondNode(t, first, "there")
	n := newNode(t, nil)
	h := n.hold("x", `{"url": "`+first.URL()+`", "mode": "sharded", "channels": ["`+moved+`", "bar"], `+fastReconnect+`}`).awaitConnected()
	second.Do("SPUBLISH", moved, "1")
	h.expectData("1")
	first.Do("SPUBLISH", "bar", "2") // slot 5061
	h.expectData("2")
	redistest.MoveSlot(slot, second, first)()
	h.expectGap("moved to another cluster node")
	first.Do("SPUBLISH", moved, "3")
	h.expectData("3")
}

// A stream is read from the member that has its slot, during and after a migration.
func TestStreamOfACluster(t *testing.T) {
	t.Parallel()
	w := newStreamFixture(t)
	first, second := redistest.StartCluster(t)
	key, slot := nameOnSecondNode(t, first, "stream")
	second.Do("XADD", key, "1-0", "v", "a")
	h := w.node.hold("x", `{"url": "`+first.URL()+`", "mode": "stream", "stream": {"key": "`+key+`", "start": "0", "block": "100ms"}, `+fastReconnect+`}`, w.newClaim("x"))
	next := func(id string) {
		t.Helper()
		if e := h.nextEvent(); e["id"] != id || e["subject"] != key {
			t.Errorf("got %v, want entry %s", e, id)
		}
	}
	next("1-0")
	done := redistest.MoveSlot(slot, second, first)
	second.MoveKey(key, first)
	conn, err := redis.Dial("tcp", first.Addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := conn.Send("ASKING"); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Do("XADD", key, "2-0", "v", "b"); err != nil {
		t.Fatal(err)
	}
	next("2-0")
	done()
	first.Do("XADD", key, "3-0", "v", "c")
	next("3-0")
}

// After a Sentinel failover, resources connect to the new master, and a stream resumes at its cursor.
func TestFailover(t *testing.T) {
	t.Parallel()
	master, replica := redistest.Start(t), redistest.Start(t)
	replica.Follow(master)
	sentinel := redistest.StartSentinel(t, "main", master)
	sentinel.WaitFor("find the replica", func() bool {
		replicas, err := redis.Values(sentinel.Do("SENTINEL", "REPLICAS", "main"), nil)
		return err == nil && len(replicas) == 1
	})
	w := newStreamFixture(t)
	server := `{"url": "redis://", "sentinel": {"master": "main", "addrs": ["` + sentinel.Addr + `"]}, ` + fastReconnect
	h := w.node.hold("x", server+`, "channels": ["c"]}`).awaitConnected()
	tail := w.node.hold("tail", server+`, "mode": "stream", "stream": {"key": "s", "start": "0", "block": "100ms"}}`, w.newClaim("tail"))
	master.Do("PUBLISH", "c", "1")
	h.expectData("1")
	master.Do("XADD", "s", "1-0", "v", "a")
	tail.expectEntry("1-0", "a")
	replica.WaitFor("have the entry", func() bool { return replica.Do("XLEN", "s") == int64(1) })
	master.Kill()
	h.awaitConnected()
	h.expectGap("connection lost")
	replica.Do("PUBLISH", "c", "2")
	h.expectData("2")
	replica.Do("XADD", "s", "2-0", "v", "b")
	tail.expectEntry("2-0", "b")
}
