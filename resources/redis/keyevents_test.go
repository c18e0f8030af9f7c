//go:build e2e

package redis

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/ports"
	"github.com/drm-cluster/drm/internal/testing/redistest"
)

// Key events come from every master, and they and ordinary messages arrive once each.
func TestKeyEventsOfACluster(t *testing.T) {
	t.Parallel()
	first, second := redistest.StartCluster(t, "--notify-keyspace-events", "E$")
	n := newNode(t, nil)
	runs := []*testRun{
		n.hold("channels", `{"url": "`+first.URL()+`", "channels": ["__keyevent@0__:set", "news"]}`).awaitConnected(),
		n.hold("pattern", `{"url": "`+first.URL()+`", "mode": "pattern", "patterns": ["*"]}`).awaitConnected(),
	}
	expect := func(data string) {
		t.Helper()
		for _, h := range runs {
			h.expectData(data)
		}
	}
	for range 2 { // a duplicate would precede the next message on its connection
		second.Do("PUBLISH", "news", "plain")
		expect("plain")
		first.Do("SET", "bar", "")
		expect("bar")
		second.Do("SET", "a", "")
		expect("a")
	}
}

// Key events come from the master even if url names a replica. After a failover, they come from the new master, and a
// gap covers the time in between.
func TestKeyEventsFollowAFailover(t *testing.T) {
	t.Parallel()
	master, replica := redistest.StartShard(t, "--notify-keyspace-events", "E$")
	h := newNode(t, nil).hold("x", `{"url": "`+replica.URL()+`", "channels": ["__keyevent@0__:set"]}`).awaitConnected()
	master.Do("SET", "a", "")
	h.expectData("a")
	changedAt := time.Now()
	replica.Do("CLUSTER", "FAILOVER", "TAKEOVER")
	if from, _ := h.expectGap("the masters of the cluster have changed"); from.After(changedAt) {
		t.Errorf("the gap begins at %s, want it before the failover at %s", from, changedAt)
	}
	h.awaitConnected()
	replica.Do("SET", "b", "")
	h.expectData("b")
	master.WaitFor("lose its subscriber", func() bool { return countSubscribers(master) == 0 })
}

// Without permission to list the masters, the status says so, and the events of the member in url arrive.
func TestKeyEventsWithoutPermission(t *testing.T) {
	t.Parallel()
	first, _ := redistest.StartCluster(t, "--notify-keyspace-events", "E$")
	first.Do("ACL", "SETUSER", "me", "on", ">hush", "&*", "+@pubsub", "+ping")
	h := newNode(t, nil).hold("x", `{"url": "redis://me@`+first.Addr+`", "password": "hush", "channels": ["__keyevent@0__:set"]}`)
	h.awaitError(control.StateConnected, "key events of a Redis Cluster may be missing")
	first.Do("SET", "bar", "")
	h.expectData("bar")
}

// A master that can't be reached at its announced address is a warning. The events of the member in url arrive once,
// whether that master is the member itself or another one.
func TestKeyEventsWithAnUnreachableMaster(t *testing.T) {
	t.Parallel()
	first, second := redistest.StartCluster(t, "--notify-keyspace-events", "E$")
	closed := ports.Take(t, "127.0.0.1")
	_, port, _ := strings.Cut(closed, ":")
	first.Do("CONFIG", "SET", "cluster-announce-port", port)
	for key, member := range map[string]*redistest.Server{"bar": first, "a": second} {
		member.WaitFor("announce the port", func() bool { return strings.Contains(fmt.Sprintf("%s", member.Do("CLUSTER", "NODES")), closed) })
		// The cluster may still be passing on a message that was published at the other member.
		filter := `"filter": "channel == '` + key + `' || channel startsWith '__'", `
		h := newNode(t, nil).hold("x", `{"url": "`+member.URL()+`", "mode": "pattern", "patterns": ["*"], `+filter+fastReconnect+`}`)
		h.awaitError(control.StateConnected, "key events of the Redis Cluster's master "+closed)
		for range 2 { // a duplicate would precede the next message on its connection
			member.Do("SET", key, "")
			h.expectData(key)
			member.Do("PUBLISH", key, "plain")
			h.expectData("plain")
		}
		if c := receive(t, h.conditions, "no retry"); c.State != control.StateConnected {
			t.Errorf("the state during a retry is %s, want connected", c.State)
		}
		h.stop()
	}
}

func TestMastersAreNotQueriedWhileDisconnected(t *testing.T) {
	t.Parallel()
	spec, err := readSpec([]byte(`{"url": "` + redistest.Start(t).URL() + `", "channels": ["__keyevent@0__:set"]}`))
	if err != nil {
		t.Fatal(err)
	}
	for state, want := range map[subState]bool{subPending: false, subRefused: false, subLive: true} {
		f := &feed{Runner: newNode(t, nil).runner, ctx: t.Context(), spec: spec, keyEvents: &keyEvents{}, subs: []*subscription{{state: state}}}
		if f.followMasters(); f.keyEvents.knownAt.IsZero() == want {
			t.Errorf("in state %d, the masters were queried: %v, want %v", state, !want, want)
		}
	}
}
