package cluster_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
)

// joinAfterRevocation calls revoke while holder is cut off, so that its runners continue, and starts the node joiner.
// The runChecker reports any resource that the joiner starts too early.
func joinAfterRevocation(s *sim, holder *simNode, joiner string, revoke func()) {
	s.t.Helper()
	holder.client.Cut(true)
	s.require(len(s.checker.revokeInherited(revoke)) > 0, "no running resource has lost its claim")
	s.start(joiner)
	time.Sleep(2800 * time.Millisecond)
	holder.client.Cut(false)
}

// startAndElect starts node a, and pauses the leader for a TTL once a has its resources.
func startAndElect(s *sim, change ...func(*cluster.Config)) (a *simNode, resume func()) {
	a = s.start("a", change...)
	time.Sleep(5 * time.Second)
	resume = pauseLeader(s.memory)
	time.Sleep(8 * time.Second)
	return a, resume
}

// readNode returns the record in a node's key.
func readNode(s *sim, name string) (n cluster.Node) {
	key, _ := s.memory.Get(cluster.NodePath(name))
	_ = json.Unmarshal(key.Value, &n) // an absent key leaves n empty
	n.Lease = key.Lease
	return n
}

// startForNewResource puts a resource that only the new node j can run, and starts j.
func startForNewResource(s *sim) *simNode {
	s.put(resource(99), `{"requires":{"gpu":"1"}}`)
	return s.start("j", func(cfg *cluster.Config) { cfg.Self.Labels = map[string]string{"gpu": "1"} })
}

// revocations are the situations in which a node joins after a deposed leader has revoked claims.
var revocations = map[string]func(s *sim){
	"second of two elections": func(s *sim) {
		a, _ := startAndElect(s)
		s.putAll(20) // on leases that only the second leader knows
		time.Sleep(time.Second)
		resume := pauseLeader(s.memory)
		time.Sleep(8 * time.Second)
		joinAfterRevocation(s, a, "j", resume)
	},
	"first leader resumes after two more elections": func(s *sim) {
		a, resume := startAndElect(s)
		for range 2 {
			pauseLeader(s.memory)
			time.Sleep(4 * time.Second)
		}
		time.Sleep(5 * time.Minute)
		joinAfterRevocation(s, a, "j", resume)
	},
	"one lease at a time": func(s *sim) {
		s.putAll(250)
		a, _ := startAndElect(s, func(cfg *cluster.Config) { cfg.ClaimsPerLease, cfg.Self.NoBalance = 100, true })
		used := map[cluster.LeaseID]bool{}
		for _, claim := range s.memory.List("claims/") {
			used[claim.Lease] = true
		}
		for i, id := range slices.Sorted(maps.Keys(used)) {
			joinAfterRevocation(s, a, fmt.Sprint("j", i), func() { s.memory.RevokeLease(id) })
			time.Sleep(15 * time.Second)
		}
	},
	"the holder never hears of it": func(s *sim) {
		a, resume := startAndElect(s)
		a.client.Cut(true)
		s.checker.revokeInherited(resume)
		s.start("j")
	},
	"the holder has seen it and is stopping": func(s *sim) {
		_, resume := startAndElect(s)
		s.checker.revokeInherited(resume)
		s.start("j")
	},
	"a fenced node rejoins": func(s *sim) {
		a, resume := startAndElect(s, func(cfg *cluster.Config) { cfg.Self.NoBalance = true })
		b := s.start("b")
		time.Sleep(time.Second)
		b.client.Cut(true)
		time.Sleep(10 * time.Second)
		a.client.Cut(true)
		s.checker.revokeInherited(resume)
		b.client.Cut(false)
		time.Sleep(2800 * time.Millisecond)
		s.require(len(s.events("b", cluster.TermStarted)) == 2, "b has not rejoined while the runners of a continue")
		a.client.Cut(false)
	},
	"removed and put again": func(s *sim) {
		a, resume := startAndElect(s)
		time.AfterFunc(500*time.Millisecond, func() { s.memory.Put(cluster.ResourcePath(resource(0)), "{}") })
		joinAfterRevocation(s, a, "j", func() { resume(); s.memory.Delete(cluster.ResourcePath(resource(0))) })
	},
	"after an alarm": func(s *sim) {
		a := s.start("a")
		time.Sleep(5 * time.Second)
		epochs := s.checker.epochs()
		s.memory.Adjust(func(set *clustertest.Settings) { set.Full = true })
		resume := pauseLeader(s.memory)
		time.Sleep(time.Minute)
		s.require(maps.Equal(epochs, s.checker.epochs()), "an election in a full store has stopped runners")
		s.memory.Adjust(func(set *clustertest.Settings) { set.Full = false })
		time.Sleep(20 * time.Second)
		joinAfterRevocation(s, a, "j", resume)
	},
}

func TestJoinerWaitsForRevokedRunners(t *testing.T) {
	t.Parallel()
	scenes := maps.Clone(revocations)
	for name, fault := range moveFaults {
		scenes[name] = func(s *sim) {
			var w faultyStore
			a := s.start("a", withFaultyStore(&w))
			time.Sleep(10 * time.Second)
			heal, resume := fault(&w), pauseLeader(s.memory)
			time.Sleep(6 * time.Second)
			heal()
			time.Sleep(2 * time.Second)
			joinAfterRevocation(s, a, "j", resume)
		}
	}
	for name, scene := range scenes {
		t.Run(name, func(t *testing.T) {
			play(t, func(s *sim) {
				s.putAll(10)
				scene(s)
				time.Sleep(20 * time.Second)
				s.settle(time.Second)
			})
		})
	}
}

// The waiting node logs the reason once, and it and a Snapshot give that reason for each resource.
func TestWaitForRevokedRunnersIsReported(t *testing.T) {
	play(t, func(s *sim) {
		const reason = "node a may still be running resources"
		s.putAll(10)
		a, resume := startAndElect(s)
		a.client.Cut(true)
		s.checker.revokeInherited(resume)
		j := s.start("j")
		j.network(clustertest.Network{Relist: clustertest.Span{Min: 500 * time.Millisecond}})
		time.Sleep(2 * time.Second)

		logged := s.events("j", cluster.TermWaiting)
		s.require(len(logged) == 1 && strings.Contains(logged[0].Err.Error(), reason), "j reports %v; want once: %s", logged, reason)
		gauge := j.loop.Stats().Unheld[cluster.UnheldDeleted].Count
		s.require(gauge == 10, "j counts %d resources as deleted, want 10", gauge)
		atNode, err := j.loop.Cluster(s.t.Context())
		s.require(err == nil, "query j: %v", err)
		tool := s.memory.Client("tool")
		snapshot, err := cluster.TakeSnapshot(s.t.Context(), tool, tool.Clock)
		s.require(err == nil, "look: %v", err)
		for _, info := range []cluster.ClusterInfo{atNode, snapshot.Cluster()} {
			s.require(len(info.Examples) == 10, "%q reports %d pending resources, want 10", info.Self, len(info.Examples))
			for _, p := range info.Examples {
				s.require(p.Reason == cluster.UnheldDeleted && strings.Contains(p.Detail, reason), "%q reports %+v; want: %s", info.Self, p, reason)
			}
		}
	})
}

// A named lease has become empty without a revocation, and the write that says so is late. The joiner can't tell the
// difference. Its repeated listings don't prolong the wait.
func TestWaitForRevokedRunnersEnds(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		end   func(s *sim, heal func())
		after time.Duration // from the join
	}{
		"the lease is no longer named": {func(_ *sim, heal func()) { heal() }, 2 * time.Second},
		"the peer is gone":             {func(s *sim, _ func()) { s.crash("a", true) }, 2 * time.Second},
		"the time is up":               {func(*sim, func()) {}, 10 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(s *sim) {
				var w faultyStore
				s.putAll(1)
				startAndElect(s, withFaultyStore(&w))
				heal := refuseKeyWrites(&w)
				defer heal()
				s.remove(resource(0))
				time.Sleep(2 * time.Second)
				startForNewResource(s).network(clustertest.Network{Relist: clustertest.Span{Min: time.Second}})
				time.Sleep(2 * time.Second)
				c.end(s, heal)
				waited := 2*time.Second + s.settle(20*time.Second)
				s.require(waited >= c.after && waited < c.after+500*time.Millisecond, "the joiner has waited for %v, want %v", waited, c.after)
			})
		})
	}
}

// Without a revocation, an earlier election delays no node that joins.
func TestElectionDelaysNoJoiner(t *testing.T) {
	t.Parallel()
	for name, event := range map[string]func(*sim){
		"nothing else":     func(*sim) {},
		"a drain":          func(s *sim) { s.memory.Put(cluster.CordonPath("a"), drain) },
		"a node leaves":    func(s *sim) { s.shutdown("a") },
		"a worker is dead": func(s *sim) { s.crash("a", true) },
		"all is removed": func(s *sim) {
			for key := range s.specs {
				s.remove(key)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			for delay := time.Duration(0); delay < 2*time.Second; delay += 450 * time.Millisecond {
				play(t, func(s *sim) {
					s.started = func(n *simNode) { n.network(clustertest.Network{Request: clustertest.Span{Min: 5 * time.Millisecond}}) }
					s.putAll(10)
					s.start("b")
					startAndElect(s)
					event(s)
					time.Sleep(delay)
					startForNewResource(s)
					time.Sleep(500 * time.Millisecond)
					s.require(s.checker.heldBy()[resource(99)] != nil, "the node that joined %v later has not claimed its resource", delay)
				})
			}
		})
	}
}

// A hand-off that lands on an inherited intake lease is rewritten before it runs, because the key may not name that
// lease in time.
func TestNothingStartsOnAnInheritedLease(t *testing.T) {
	play(t, func(s *sim) {
		var w faultyStore
		s.putAll(10)
		s.start("b")
		time.Sleep(5 * time.Second)
		s.memory.Put(cluster.CordonPath("a"), `{}`)
		s.start("a", withFaultyStore(&w))
		time.Sleep(5 * time.Second)
		known := s.memory.Leases()
		defer refuseKeyWrites(&w)() // so that the key keeps announcing the old intake lease
		pauseLeader(s.memory)
		time.Sleep(3 * time.Second)
		s.memory.Delete(cluster.CordonPath("a"))
		s.shutdown("b")
		time.Sleep(5 * time.Second)
		s.require(s.counts()["a"] == 10, "a runs %d resources, want 10", s.counts()["a"])
		for _, claim := range s.memory.List("claims/") {
			s.require(!slices.Contains(known, claim.Lease), "%s runs on the inherited lease %s", claim.Path, claim.Lease)
		}
	})
}

// Once a node has moved its key, the old leader's leases get no claims, and each is revoked when it is empty.
func TestInheritedLeasesAreRetired(t *testing.T) {
	play(t, func(s *sim) {
		s.putAll(4)
		s.started = func(n *simNode) {
			n.network(clustertest.Network{Request: clustertest.Span{Min: 20 * time.Millisecond}})
		}
		s.start("a")
		s.start("b")
		time.Sleep(5 * time.Second)
		known := s.memory.Leases()
		pauseLeader(s.memory)
		time.Sleep(3 * time.Second)
		moved := s.memory.Rev()
		s.putAll(8)
		s.memory.Put(cluster.CordonPath("a"), drain)
		for range 300 {
			time.Sleep(10 * time.Millisecond)
			for _, claim := range s.memory.List("claims/") {
				s.require(claim.Rev <= moved || !slices.Contains(known, claim.Lease), "%s was put on the inherited lease %s", claim.Path, claim.Lease)
			}
		}
		s.require(len(s.events("b", cluster.Claimed)) == 8, "b has received %d claims, want each of 8 once", len(s.events("b", cluster.Claimed)))
		left := slices.DeleteFunc(s.memory.Leases(), func(id cluster.LeaseID) bool { return !slices.Contains(known, id) })
		s.require(len(left) == 1, "the inherited leases %v are left; want the one with the claims of b", left)
		number := leaseNumber(left[0])
		a, b := readNode(s, "a").Inherited, readNode(s, "b").Inherited
		s.require(len(a) == 0 && slices.Equal(b, []cluster.Span{{First: number, Last: number}}), "a names %v and b %v; want only b to name %d", a, b, number)
	})
}

// Resources and nodes come and go on a slow network, while one leader after another is paused and resumes. Each time, a
// holder hears nothing of it, and a node restarts.
func TestRevocationsInSimulation(t *testing.T) {
	t.Parallel()
	slow := clustertest.Network{Request: clustertest.Span{Max: 40 * time.Millisecond}, Watch: clustertest.Span{Max: 200 * time.Millisecond}}
	for seed := *firstSeed; seed < *firstSeed+uint64(*seeds); seed++ {
		playSeed(t, seed, func(s *sim) {
			s.started = func(n *simNode) { n.network(slow) }
			s.note("seed %d", seed)
			names, revoked := []string{"a", "b", "c"}, 0
			s.putAll(12)
			for _, name := range names {
				s.start(name)
			}
			for round := range 6 {
				wait := func(d time.Duration) { s.churn(names, d) }
				if round == 0 { // churn may happen to leave no claim on an inherited lease
					wait = time.Sleep
				}
				wait(12 * time.Second)
				resume := pauseLeader(s.memory)
				wait(8 * time.Second)
				order := s.rng.Perm(len(names))
				holder, restarted := s.nodes[names[order[0]]], names[order[1]]
				s.crash(restarted, true)
				holder.client.Cut(true)
				revoked += len(s.checker.revokeInherited(resume))
				time.Sleep(s.upTo(time.Second))
				s.start(restarted)
				time.Sleep(2 * time.Second)
				holder.client.Cut(false)
			}
			s.require(revoked > 0, "no running resource has lost its claim")
			s.healAndSettle(names)
		})
	}
}

// churn puts and removes resources, and drains and uncordons nodes, for the given time.
func (s *sim) churn(names []string, d time.Duration) {
	for began := time.Now(); time.Since(began) < d; time.Sleep(s.upTo(time.Second)) {
		switch key, name := resource(s.rng.IntN(16)), names[s.rng.IntN(len(names))]; s.rng.IntN(8) {
		case 0, 1, 2:
			s.put(key, fmt.Sprintf(`{"n":%d}`, s.rng.IntN(3)))
		case 3:
			s.remove(key)
		case 4:
			s.memory.Put(cluster.CordonPath(name), drain)
		default:
			s.memory.Delete(cluster.CordonPath(name))
		}
	}
}
