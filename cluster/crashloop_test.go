package cluster_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/crashloop"
)

// startThree starts the nodes a, b and c, and waits until each runs 10 resources.
func (s *sim) startThree() {
	s.putAll(30)
	for _, name := range []string{"a", "b", "c"} {
		s.start(name)
	}
	time.Sleep(20 * time.Second)
}

// crashAndReplace crashes a node and starts next once the other nodes have taken over. It returns how many resources
// next runs after 8 s.
func (s *sim) crashAndReplace(name, next string, supervised bool) int {
	s.crash(name, supervised)
	time.Sleep(10 * time.Second)
	s.settle(0)
	s.start(next)
	time.Sleep(8 * time.Second)
	return s.counts()[next]
}

// enterCrashLoop crashes node c until rebalancing waits for it.
func (s *sim) enterCrashLoop() {
	for range crashloop.Threshold {
		s.crashAndReplace("c", "c", true)
	}
	s.requireCount("c", 0, "in a crash loop")
}

func (s *sim) requireCount(name string, want int, when string) {
	s.t.Helper()
	s.require(s.counts()[name] == want, "%s: want %d resources on %s, got %v", when, want, name, s.counts())
}

// countWaitsLogged returns how often a node has reported that rebalancing waits for a node that joins.
func (s *sim) countWaitsLogged(by string) int {
	return len(slices.DeleteFunc(s.events(by, cluster.NodeJoined), func(e cluster.Event) bool { return e.Err == nil }))
}

func TestRebalancingWaitsForANodeInACrashLoop(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ supervised, renamed bool }{
		"worker": {true, false}, "machine": {false, false}, "worker with new names": {true, true}, "machine with new names": {false, true},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(s *sim) {
				s.startThree()
				node, got := "c", []int{}
				for i := range 5 {
					crashed := node
					if c.renamed {
						node = fmt.Sprint("c", i)
					}
					got = append(got, s.crashAndReplace(crashed, node, c.supervised))
				}
				s.require(slices.Equal(got, []int{10, 10, 0, 0, 0}), "want 10, 10, 0, 0 and 0 resources after the crashes, got %v", got)
				time.Sleep(crashloop.MinWait - 10*time.Second)
				s.requireCount(node, 0, "just before the wait ends")
				time.Sleep(10 * time.Second)
				s.requireCount(node, 10, "after the wait")
				s.require(s.countWaitsLogged("a") == 3, "want 3 waits in the log, got %d", s.countWaitsLogged("a"))
			})
		})
	}
}

// At the end of the wait, the node gets exactly its share, even if the imbalance is small enough to be tolerated.
func TestANodeThatHasLastedGetsASmallShare(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.startThree()
		for i := 6; i < 30; i++ {
			s.remove(resource(i))
		}
		s.enterCrashLoop()
		time.Sleep(crashloop.MinWait)
		s.requireCount("c", 2, "after the wait")
	})
}

// A node in a crash loop is better than none.
func TestANodeInACrashLoopTakesWhatHasNoOtherHolder(t *testing.T) {
	t.Parallel()
	const onlyC = `{"requires":{"node":"c"}}`
	for name, c := range map[string]struct {
		change func(*sim)
		want   int
	}{
		"new resource":    {func(s *sim) { s.put(resource(30), "{}") }, 1},
		"required by new": {func(s *sim) { s.put(resource(30), onlyC) }, 1},
		"required later":  {func(s *sim) { s.put(resource(0), onlyC) }, 1},
		"preferred later": {func(s *sim) { s.put(resource(0), `{"prefers":{"node":"c"}}`) }, 0},
		"failover":        {func(s *sim) { s.crash("a", true); s.crash("b", true) }, 30},
		"shutdown":        {func(s *sim) { s.shutdown("a"); s.shutdown("b") }, 30},
		"drain": {func(s *sim) {
			s.memory.Put(cluster.CordonPath("a"), drain)
			s.memory.Put(cluster.CordonPath("b"), drain)
		}, 30},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(s *sim) {
				s.startThree()
				s.enterCrashLoop()
				c.change(s)
				time.Sleep(10 * time.Second)
				s.requireCount("c", c.want, "10 s later")
				s.settle(0)
			})
		})
	}
}

func TestHealthyNodesRebalanceBesideACrashLoop(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.startThree()
		s.enterCrashLoop()
		s.start("d")
		time.Sleep(10 * time.Second)
		s.requireCount("d", 10, "after its join")
		s.requireCount("c", 0, "after the join of d")
	})
}

func TestAGracefulRestartEndsTheWaitOfACrashLoop(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.startThree()
		s.enterCrashLoop()
		for range crashloop.Threshold {
			<-s.shutdown("c").ended
			s.start("c")
			time.Sleep(8 * time.Second)
			s.requireCount("c", 10, "after a graceful restart")
		}
	})
}

func TestCrashesAreCountedAcrossTerms(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.startThree()
		s.enterCrashLoop()
		s.memory.Delete(cluster.NodePath("a"))
		time.Sleep(15 * time.Second)
		s.require(s.terms("a") == 2, "want a second term of a, got %d", s.terms("a"))
		s.crashAndReplace("c", "c", true)
		s.require(s.countWaitsLogged("a") == 2, "want a wait in each term of a, got %d", s.countWaitsLogged("a"))
	})
}

// Node c is the last to reach the store after each outage, so the others see its term end without a reason.
func TestOutagesOfTheStoreAreNoCrashes(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.startThree()
		for range crashloop.Threshold + 1 {
			for _, n := range s.nodes {
				n.client.Cut(true)
			}
			time.Sleep(6 * time.Second)
			s.memory.ChangeLeader(0) // which extends all leases
			s.nodes["a"].client.Cut(false)
			s.nodes["b"].client.Cut(false)
			time.Sleep(12 * time.Second)
			s.nodes["c"].client.Cut(false)
			time.Sleep(40 * time.Second)
		}
		s.require(s.terms("c") > crashloop.Threshold, "want a new term of c after each outage, got %d terms", s.terms("c"))
		s.require(s.countWaitsLogged("") == 0, "want no crash loop, got %d waits in the log", s.countWaitsLogged(""))
	})
}
