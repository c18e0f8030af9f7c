//go:build e2e

package redis

import (
	"testing"
	"time"

	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/test/redistest"
)

func TestMayCarryKeyEvents(t *testing.T) {
	t.Parallel()
	for c, want := range map[topic]bool{
		{modePubsub, "__keyevent@0__:expired"}: true, {modePubsub, "__keyspace@0__:a"}: true,
		{modePubsub, "*"}: false, {modeSharded, "__keyevent@0__:expired"}: false,
		{modePattern, "*"}: true, {modePattern, "*:expired"}: true, {modePattern, "__key*__:*"}: true,
		{modePattern, "__key?????@0__:a"}: true, {modePattern, "[_]_keyspace@*"}: true, {modePattern, `\__keyevent@0__:set`}: true,
		{modePattern, "news.*"}: false, {modePattern, "__key"}: false, {modePattern, `\*`}: false, {modePattern, `_\`}: false,
	} {
		if got := c.mayCarryKeyEvents(); got != want {
			t.Errorf("%v: got %v, want %v", c, got, want)
		}
	}
}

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
	h.awaitError(resources.StateConnected, "key events of a Redis Cluster may be missing")
	first.Do("SET", "bar", "")
	h.expectData("bar")
}
