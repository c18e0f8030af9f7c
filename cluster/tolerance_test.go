package cluster_test

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
)

// moveRig is a rig that counts hand-offs, and whose resources fail where a rule says.
type moveRig struct {
	*rig
	nodes []*rigNode

	mu    sync.Mutex
	fails func(node string, c cluster.Claim) bool
	moved map[cluster.Key]int
}

// playMoves runs a scenario once nodes a, b and c hold ten resources each.
func playMoves(t *testing.T, scenario func(*moveRig), change ...func(*rigNode, *cluster.Config)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		m := &moveRig{rig: newRig(t, 30), moved: map[cluster.Key]int{}}
		for _, name := range []string{"a", "b", "c"} {
			m.join(name, change...)
		}
		time.Sleep(5 * time.Second)
		scenario(m)
		m.end(m.nodes...)
	})
}

func (m *moveRig) join(name string, change ...func(*rigNode, *cluster.Config)) {
	m.nodes = append(m.nodes, m.start(name, clustertest.Network{}, append(change, func(_ *rigNode, c *cluster.Config) {
		c.Runners, c.Observe = map[string]cluster.Runner{"x": m}, m.observe
	})...))
}

func (m *moveRig) observe(e cluster.Event) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if e.Type == cluster.HandedOff {
		m.moved[e.Key]++
	}
}

func (*moveRig) Check(json.RawMessage) error { return nil }

func (m *moveRig) Run(ctx context.Context, c cluster.Claim) error {
	m.mu.Lock()
	fails := m.fails != nil && m.fails(c.Node, c)
	m.mu.Unlock()
	if fails {
		return fmt.Errorf("connect %s: dial tcp 10.0.0.%d:443: connection refused", c.Key.ID, c.Epoch)
	}
	return rigRunner{m.rig, c.Node}.Run(ctx, c)
}

// heldBy returns the first n resources that a node holds.
func (m *moveRig) heldBy(node string, n int) (keys []cluster.Key) {
	for i := 0; len(keys) < n; i++ {
		if _, claim := m.claimOf(rigKey(i)); claim.Node == node {
			keys = append(keys, rigKey(i))
		}
	}
	return keys
}

func (m *moveRig) putAll(keys []cluster.Key, spec string) {
	for _, key := range keys {
		m.memory.Put(cluster.ResourcePath(key), spec)
	}
}

// failOn has resources fail on some nodes if their specs name the host "down".
func (m *moveRig) failOn(nodes string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fails = func(node string, c cluster.Claim) bool {
		return strings.Contains(nodes, node) && strings.Contains(string(c.Spec), "//down")
	}
}

// movesAfter waits, and returns how many hand-offs there were in all, leaving out those of some resources.
func (m *moveRig) movesAfter(wait time.Duration, except ...cluster.Key) (n int) {
	time.Sleep(wait)
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, times := range m.moved {
		n += times
	}
	for _, key := range except {
		n -= m.moved[key]
	}
	return n
}

func TestASmallImbalanceIsTolerated(t *testing.T) {
	playMoves(t, func(m *moveRig) {
		own := m.heldBy("a", 9)
		m.putAll(own[:3], `{"paused":true}`)
		if n := m.movesAfter(5 * time.Minute); n != 0 {
			t.Errorf("%d moves after three resources were paused", n)
		}
		m.putAll(own, `{"paused":true}`)
		if n := m.movesAfter(5 * time.Minute); n != 6 || m.running("a") != 7 {
			t.Errorf("%d moves after nine were paused, and a runs %d; want 6 and 7", n, m.running("a"))
		}
	})
}

// A joining node gets its share even if that share is smaller than the tolerance.
func TestAJoiningNodeGetsASmallShare(t *testing.T) {
	playMoves(t, func(m *moveRig) {
		m.join("d", func(_ *rigNode, c *cluster.Config) { c.Self.Weight = 22 })
		if n := m.movesAfter(5 * time.Minute); n != 2 || m.running("d") != 2 {
			t.Errorf("%d moves, and d runs %d; want 2", n, m.running("d"))
		}
	})
}

func TestBalancingCanBeTurnedOff(t *testing.T) {
	off := func(_ *rigNode, c *cluster.Config) { c.Self.NoBalance = true }
	playMoves(t, func(m *moveRig) {
		m.join("d", off)
		if n := m.movesAfter(5 * time.Minute); n != 0 {
			t.Errorf("%d moves after a join", n)
		}
		m.putAll(m.heldBy("a", 1), `{"requires":{"node":"d"}}`)
		m.memory.Put(cluster.CordonPath("b"), `{"drain":true}`)
		if n := m.movesAfter(time.Minute); n != 11 {
			t.Errorf("%d moves for a requirement and a drain; want 11: %v", n, m.moved)
		}
	}, off)
}

func TestASharedFailureCausesNoTrials(t *testing.T) {
	playMoves(t, func(m *moveRig) {
		m.failOn("abc")
		for _, node := range []string{"a", "b", "c"} {
			for _, key := range m.heldBy(node, 4) {
				m.putAll([]cluster.Key{key}, fmt.Sprintf(`{"url":"wss://down/%s"}`, key.ID))
			}
		}
		time.Sleep(5 * time.Minute)
		m.failOn("") // some resources recover at once, others after their backoff
		if n := m.movesAfter(5 * time.Minute); n != 0 {
			t.Errorf("%d moves", n)
		}
	})
}

// The other nodes fail in the same words, but at another host.
func TestTrialsDisplaceNoHealthyResource(t *testing.T) {
	playMoves(t, func(m *moveRig) {
		m.mu.Lock()
		m.fails = func(node string, c cluster.Claim) bool {
			return node == "a" && strings.Contains(string(c.Spec), "//blocked") || strings.Contains(string(c.Spec), "//down")
		}
		m.mu.Unlock()
		blocked, down := m.heldBy("a", 4), append(m.heldBy("b", 1), m.heldBy("c", 1)...)
		m.putAll(blocked, `{"url":"wss://blocked/"}`)
		m.putAll(down, `{"url":"wss://down/"}`)
		if n := m.movesAfter(30*time.Minute, append(blocked, down...)...); n != 0 {
			t.Errorf("%d healthy resources were moved", n)
		}
		if n := m.running("a") + m.running("b") + m.running("c"); n != 28 {
			t.Errorf("%d resources run; want all 28 that can", n)
		}
	})
}

// A resource on trial waits out its backoff on the new node, with the error of the old one. That error is not the new
// node's: if it were published, no other resource would be tried there.
func TestAnInheritedFailureIsNotPublished(t *testing.T) {
	playMoves(t, func(m *moveRig) {
		m.failOn("a")
		m.putAll(m.heldBy("a", 4), `{"url":"wss://down/"}`)
		for range 180 {
			time.Sleep(time.Second)
			for _, node := range []string{"b", "c"} {
				if record, _ := m.memory.Get("trials/" + node); len(record.Value) > 0 {
					t.Errorf("%s, where nothing has failed, publishes %s", node, record.Value)
					return
				}
			}
		}
		if n := m.running("b") + m.running("c"); n != 24 {
			t.Errorf("b and c run %d; want their 20 and the 4 that failed on a", n)
		}
	})
}

// Each resource has a dead host of its own, so no two nodes share a failure. The trials fail, and blame no node.
func TestFailedTrialsMakeNoNodeAil(t *testing.T) {
	playMoves(t, func(m *moveRig) {
		m.failOn("abc")
		for _, key := range m.heldBy("a", 10) {
			m.putAll([]cluster.Key{key}, fmt.Sprintf(`{"url":"wss://down-%s/"}`, key.ID))
		}
		for range 60 {
			time.Sleep(5 * time.Second)
			for _, n := range m.nodes {
				if s := m.said(n.name); s.Ailing != nil {
					t.Errorf("%s ails: %+v", n.name, s.Ailing)
					return
				}
			}
		}
		if m.movesAfter(0) == 0 {
			t.Error("there was no trial")
		}
	})
}
