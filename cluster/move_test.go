package cluster_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/testing/long"
)

const drain = `{"drain":true}`

// watch follows the cluster, as an operator's command does, until so returns true.
func (s *sim) watch(what string, so func(*cluster.Snapshot) bool) {
	s.t.Helper()
	client := s.memory.Client("operator")
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := cluster.Watch(ctx, client, client.Clock, func(c *cluster.Snapshot) bool { return !so(c) }); err != nil {
		s.require(false, "not within a minute: %s: %v", what, err)
	}
}

// drained returns a predicate that is true once node has acknowledged its drain and holds nothing.
func drained(node string) func(*cluster.Snapshot) bool {
	return func(c *cluster.Snapshot) bool { return c.Drained(node) && len(c.Held(node)) == 0 }
}

// A drained node hands off each resource once and keeps running, and no other resource moves. It is excluded from the
// shares until it is uncordoned, and then gets its share again.
func TestDrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSim(t, 1)
		s.putAll(30)
		names := []string{"a", "b", "c"}
		for _, name := range names {
			s.start(name)
		}
		s.settle(30 * time.Second)
		time.Sleep(10 * time.Second)
		s.requireBalanced(names)
		runs, on := s.checker.runs, s.counts()["b"]
		s.memory.Put(cluster.CordonPath("b"), drain)
		s.watch("b is drained", drained("b"))
		s.settle(10 * time.Second)
		time.Sleep(time.Second) // for the last responses
		s.require(s.counts()["b"] == 0, "b still runs %d", s.counts()["b"])
		s.require(s.checker.runs-runs == on, "%d runs restarted, want the %d of b", s.checker.runs-runs, on)
		s.require(len(s.events("b", cluster.HandedOff)) == on, "b handed off %d, want %d", len(s.events("b", cluster.HandedOff)), on)
		s.put(resource(100), "{}")
		time.Sleep(20 * time.Second)
		s.require(s.counts()["b"] == 0 && len(s.missing()) == 0, "b runs %d after its drain; missing %v", s.counts()["b"], s.missing())
		s.require(len(s.events("b", cluster.TermEnded)) == 0, "b has ended its term")
		working := func() int { return s.nodes["a"].loop.Stats().Working }
		s.require(working() == 2, "%d nodes work beside a drained one, want 2", working())

		s.memory.Delete(cluster.CordonPath("b"))
		time.Sleep(40 * time.Second) // wait out the cooldown of moved resources
		s.require(len(s.missing()) == 0, "%v", s.missing())
		s.requireBalanced(names)
		s.require(working() == 3, "%d nodes work, want 3", working())
		s.end()
	})
}

// A resource that no other node can take keeps running until one can. Until then the drained node counts as working.
func TestDrainOfTheLastNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSim(t, 2)
		s.putAll(10)
		s.start("a")
		s.settle(30 * time.Second)
		s.memory.Put(cluster.CordonPath("a"), drain)
		s.watch("a knows of it", func(c *cluster.Snapshot) bool { return c.Drained("a") })
		time.Sleep(20 * time.Second)
		s.require(s.checker.runs == 10, "%d runs, want the 10 there were", s.checker.runs)
		s.watch("all resources are reported as bound", func(c *cluster.Snapshot) bool { return len(c.Bound("a")) == 10 })
		s.require(s.nodes["a"].loop.Stats().Working == 1, "a has work, and does not count")
		s.start("b")
		s.watch("a is drained", drained("a"))
		s.settle(10 * time.Second)
		s.require(s.counts()["b"] == 10 && s.checker.runs == 20, "b runs %d; %d runs in all", s.counts()["b"], s.checker.runs)
		s.end()
	})
}

// A node that is uncordoned during its drain retains the resources whose hand-off has not begun.
func TestDrainUndone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSim(t, 3)
		s.putAll(2000)
		a := s.start("a", func(cfg *cluster.Config) { cfg.Self.Weight = cluster.MaxWeight })
		s.start("b")
		s.settle(30 * time.Second)
		time.Sleep(10 * time.Second)
		a.network(clustertest.Network{Request: clustertest.Span{Min: 300 * time.Millisecond, Max: 400 * time.Millisecond}})
		on, moved := s.counts()["a"], len(s.events("a", cluster.HandedOff))
		s.memory.Put(cluster.CordonPath("a"), drain)
		s.watch("a hands off", func(c *cluster.Snapshot) bool { return len(c.Held("a")) < on })
		s.memory.Delete(cluster.CordonPath("a"))
		time.Sleep(5 * time.Second)
		moved = len(s.events("a", cluster.HandedOff)) - moved
		s.require(moved < 600 && s.counts()["a"] >= on-moved, "a handed off %d of %d and runs %d", moved, on, s.counts()["a"])
		s.end()
	})
}

// Once a node has acknowledged a drain and holds nothing, it receives no resource, neither by its own bid nor by a
// hand-off that was in flight when the drain began.
func TestDrainedNodeReceivesNoResources(t *testing.T) {
	for name, before := range map[string]func(*sim){
		"a bid": func(s *sim) {
			slow(s.nodes["b"], time.Second)
			for i := range 20 {
				s.put(resource(i), "{}")
			}
			time.Sleep(10 * time.Millisecond)
			s.require(len(s.events("b", cluster.BidsSent)) > 0, "b has not bid")
			slow(s.nodes["b"], 0)
			slow(s.nodes["a"], 3*time.Second)
		},
		"a hand-off": func(s *sim) {
			s.memory.Put(cluster.CordonPath("b"), "{}")
			for i := range 20 {
				s.put(resource(i), "{}")
			}
			time.Sleep(5 * time.Second)
			s.memory.Delete(cluster.CordonPath("b"))
			time.Sleep(2*time.Second + 10*time.Millisecond)
			slow(s.nodes["a"], 3*time.Second)
			time.Sleep(time.Second)
			s.require(len(s.events("a", cluster.Stopped)) == 10, "a has not stopped the resource that it hands off")
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSim(t, 4)
				s.start("a")
				s.start("b")
				time.Sleep(5 * time.Second)
				before(s)
				began := len(s.events("b", cluster.Started))
				s.memory.Put(cluster.CordonPath("b"), drain)
				s.watch("b is drained", drained("b"))
				slow(s.nodes["b"], 200*time.Millisecond) // so that an arriving claim is seen before it is handed on
				stays := true
				time.AfterFunc(5*time.Second, func() { s.memory.Delete(cluster.CordonPath("b")) })
				s.watch("b is uncordoned", func(c *cluster.Snapshot) bool {
					over := len(c.Cordons()) == 0
					stays = stays && (over || drained("b")(c))
					return over
				})
				s.require(stays, "something came to b after its drain")
				s.require(len(s.events("b", cluster.Started)) == began, "b has begun something after that")
				s.end()
			})
		})
	}
}

func slow(n *simNode, by time.Duration) {
	n.network(clustertest.Network{Request: clustertest.Span{Min: by, Max: by}})
}

// moves returns how often each resource has started on another process than before, according to the nodes' events.
func (s *sim) moves() map[cluster.Key]int {
	s.mu.Lock()
	defer s.mu.Unlock()
	at, moved := map[cluster.Key]string{}, map[cluster.Key]int{}
	for _, l := range s.trace {
		if key := l.event.Key; l.event.Type == cluster.Started {
			if was := at[key]; was != "" && was != l.by {
				moved[key]++
			}
			at[key] = l.by
		}
	}
	return moved
}

// Nodes of different sizes and labels join while 300 resources of different weights are being put.
func TestJoinsWhileLoading(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSim(t, 1)
		for i := range 300 {
			if i%60 == 0 {
				name := string(rune('a' + i/60))
				s.start(name, func(cfg *cluster.Config) {
					room := int64(600)
					cfg.Self.Capacity, cfg.Self.Weight, cfg.Self.Zone = &room, 1+int64(i/60)%3, fmt.Sprintf("z%d", i/60%2)
				})
			}
			s.put(resource(i), fmt.Sprintf(`{"weight":%d,"requires":{"zone":"z%d"}}`, 1+i%3, i%2))
			time.Sleep(10 * time.Millisecond)
		}
		loaded := s.settle(5 * time.Second)
		time.Sleep(30 * time.Second)
		s.settle(0)
		t.Logf("all held %v after the last was put; by node: %v, moves %d", loaded, s.counts(), total(s.moves()))
		s.end()
	})
}

func total(counts map[cluster.Key]int) (n int) {
	for _, c := range counts {
		n += c
	}
	return n
}

// longestGap is the maximum downtime in a hand-off, excluding the time to stop. The last hand-off has just begun when
// the leaving node exits.
const longestGap = 50 * time.Millisecond

// requireGapsEnd requires that each resource without a runner soon has one. During rebalancing, others may lack one by
// then.
func (s *sim) requireGapsEnd() {
	s.t.Helper()
	open := s.missing()
	for began := time.Now(); len(open) > 0 && time.Since(began) < longestGap; {
		time.Sleep(10 * time.Millisecond)
		still := s.missing()
		open = slices.DeleteFunc(open, func(what string) bool { return !slices.Contains(still, what) })
	}
	s.require(len(open) == 0, "after %v %d resources are not as they should be: %v", longestGap, len(open), open)
}

// Each of three nodes leaves and rejoins in turn. Its resources move away and return, whether or not the next restart
// waits for that. No resource moves more than twice, and the total downtime is small.
func TestRollingRestart(t *testing.T) {
	long.SkipUnlessLong(t)
	for name, rest := range map[string]time.Duration{"at rest": 20 * time.Second, "at once": time.Second, "amid balance": 2100 * time.Millisecond} {
		for seed := range uint64(3) {
			t.Run(fmt.Sprintf("%s/%d", name, seed), func(t *testing.T) { rollingRestart(t, seed, rest) })
		}
	}
}

func rollingRestart(t *testing.T, seed uint64, rest time.Duration) {
	synctest.Test(t, func(t *testing.T) {
		s := newSim(t, seed)
		names := []string{"a", "b", "c"}
		s.putAll(301) // not divisible by three
		for _, name := range names {
			slow(s.start(name), 2*time.Millisecond)
		}
		s.settle(5 * time.Second)
		time.Sleep(10 * time.Second)
		before := total(s.moves())
		for _, name := range names {
			err := s.awaitExit(s.shutdown(name), 20*time.Second)
			s.require(err == nil, "%s has not left: %v", name, err)
			s.requireGapsEnd()
			slow(s.start(name), 2*time.Millisecond)
			time.Sleep(rest)
			s.requireGapsEnd()
		}
		time.Sleep(time.Minute)
		s.requireBalanced(names)
		moved := total(s.moves()) - before
		most := 0
		for _, n := range s.moves() {
			most = max(most, n)
		}
		without := time.Duration(0)
		for _, e := range s.events("", cluster.Started) {
			if e.Reason == cluster.ChangeHandOff {
				without += max(0, e.Gap)
			}
		}
		t.Logf("%d moves of 301 resources in 3 restarts, one of them %d times; without a holder %v in all", moved, most, without)
		s.require(most <= 2, "a resource has moved %d times", most)
		s.require(moved <= 3*2*101, "%d moves", moved)
		for _, e := range s.events("", cluster.Released) {
			s.fail(fmt.Sprintf("%s was released: %s", e.Key, e.Reason))
		}
		s.end()
	})
}

// moveRig is a rig that counts hand-offs, and whose resources fail according to a configurable rule.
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
	m.nodes = append(m.nodes, m.start(name, clustertest.Network{}, slices.Insert(change, 0, func(_ *rigNode, c *cluster.Config) {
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

// failOn makes resources fail on the given nodes if their specs name the host "down".
func (m *moveRig) failOn(nodes string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fails = func(node string, c cluster.Claim) bool {
		return strings.Contains(nodes, node) && strings.Contains(string(c.Spec), "//down")
	}
}

// movesAfter waits, and returns the total number of hand-offs, excluding those of the given resources.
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
		m.failOn("") // some resources recover immediately, others after their backoff
		if n := m.movesAfter(5 * time.Minute); n != 0 {
			t.Errorf("%d moves", n)
		}
	})
}

// A node without a resource of a provider can't know that the provider is down, so it is tried until it has failed too.
// Only failing resources move, each at most twice, and the end of the outage moves none back.
func TestAProviderOutageIsTriedOnANodeWithoutItsResources(t *testing.T) {
	playMoves(t, func(m *moveRig) {
		m.failOn("abc")
		down := append(m.heldBy("a", 6), m.heldBy("b", 6)...)
		m.putAll(down, `{"url":"wss://down/"}`)
		tried := m.movesAfter(10 * time.Minute)
		m.failOn("")
		if n := m.movesAfter(3 * time.Minute); tried == 0 || n != tried {
			t.Errorf("%d moves during the outage and %d after it; want some, and none", tried, n-tried)
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		for key, times := range m.moved {
			if !slices.Contains(down, key) || times > 2 {
				t.Errorf("%s was moved %d times; want at most two moves, and only of %v", key, times, down)
			}
		}
	})
}

// The other nodes fail with the same error text, but for another host.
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
func TestFailedTrialsMarkNoNodeAsAiling(t *testing.T) {
	playMoves(t, func(m *moveRig) {
		m.failOn("abc")
		for _, key := range m.heldBy("a", 10) {
			m.putAll([]cluster.Key{key}, fmt.Sprintf(`{"url":"wss://down-%s/"}`, key.ID))
		}
		for range 60 {
			time.Sleep(5 * time.Second)
			for _, n := range m.nodes {
				if s := m.nodeRecord(n.name); s.Ailing != nil {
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
