package cluster_test

import (
	"flag"
	"fmt"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// A crashed worker's resources are taken over by overwriting its claims, with one write and one event each.
func TestClaimsOfACrashedNodeAreRewritten(t *testing.T) {
	play(t, func(s *sim) {
		s.putAll(20)
		s.start("a")
		s.start("b")
		s.settle(5 * time.Second)
		time.Sleep(5 * time.Second) // until half of the resources have moved
		held := s.claimsOf("a")
		s.require(len(held) > 5, "a holds %d", len(held))
		s.crash("a", true)
		took := s.settle(2 * time.Second)
		for _, before := range held {
			now, _ := s.memory.Get(before.Path)
			s.require(now.Rev > before.Rev, "%s was not taken over", before.Path)
			s.require(now.Created == before.Created, "%s was created at %d, and again at %d", before.Path, before.Created, now.Created)
		}
		t.Logf("all run again after %v", took)
	})
}

// claimsOf returns the claims on the leases of a node's current term.
func (s *sim) claimsOf(name string) (claims []cluster.Record) {
	key, _ := s.memory.Get(cluster.NodePath(name))
	for _, r := range s.memory.List("claims/") {
		if r.Lease.Term() == key.Lease.Term() {
			claims = append(claims, r)
		}
	}
	return claims
}

// A restarted node joins immediately by overwriting the key that marks its last term as over. The other nodes'
// resources stay where they are.
func TestRestartedWorkerOverwritesItsEndedTerm(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(5)
		s.start("a")
		s.settle(5 * time.Second)
		s.crash("a", true)
		time.Sleep(100 * time.Millisecond) // until its supervisor has marked the term as over
		s.start("a")
		s.settle(time.Second)
	})
}

// A worker is killed again after it has joined, and before it has claimed anything. Its key no longer proves that the
// first term is over, yet nothing waits for that term's leases to expire.
func TestAWorkerThatIsKilledRepeatedly(t *testing.T) {
	t.Parallel()
	longTTL := func(cfg *cluster.Config) { cfg.TTL = 140 * time.Second }
	for name, c := range map[string]struct {
		kills      int
		spec       string
		peer, heir string // the nodes that start before the first kill, and after the last
	}{
		"twice":                         {2, "{}", "", "a"},
		"four times":                    {4, "{}", "", "a"},
		"and replaced by another node":  {2, "{}", "", "b"},
		"beside a peer":                 {3, "{}", "b", "a"},
		"beside a peer that can't take": {2, `{"requires":{"node":"a"}}`, "b", "a"},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(s *sim) {
				for i := range 10 {
					s.put(resource(i), c.spec)
				}
				s.start("a", longTTL, func(cfg *cluster.Config) { cfg.ClaimsPerLease = 4 })
				if c.peer != "" {
					s.start(c.peer, longTTL)
				}
				time.Sleep(5 * time.Second)
				for range c.kills - 1 {
					s.crash("a", true)
					time.Sleep(10 * time.Millisecond) // until its supervisor has marked the term as over
					s.start("a", longTTL)
					time.Sleep(100 * time.Millisecond)
				}
				s.require(s.terms("a") == c.kills, "want %d terms of a, got %d", c.kills, s.terms("a"))
				s.crash("a", true)
				time.Sleep(10 * time.Millisecond)
				s.start(c.heir, longTTL)
				s.settle(time.Second)
			})
		})
	}
}

// A node revokes only leases on which its key proves that nothing runs. Here the key proves it for one of several.
func TestAJoiningNodeRevokesOnlyLeasesThatAreOver(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.memory.Put(cluster.CordonPath("a"), "")
		s.putAll(2)
		store, term := s.memory.Client("earlier"), cluster.TermID(1)
		ops := []cluster.Op{
			{Path: cluster.NodePath("a"), Value: []byte(`{"term":1,"weight":1,"over":{"leases":[{"first":1,"last":1}]}}`)},
			{Path: cluster.ClaimPath(resource(0)), Value: []byte(`{"node":"a"}`)},
			{Path: cluster.ClaimPath(resource(1)), Value: []byte(`{"node":"a"}`)},
		}
		for i, op := range ops {
			op.Lease = term.Lease(i)
			_, grantErr := store.Grant(s.t.Context(), op.Lease, time.Hour)
			_, err := store.Commit(s.t.Context(), []cluster.Op{op})
			s.require(grantErr == nil && err == nil, "write %s: %v, %v", op.Path, grantErr, err)
		}
		s.start("a")
		time.Sleep(time.Second)
		_, over := s.memory.TimeToLive(term.Lease(1))
		_, other := s.memory.TimeToLive(term.Lease(2))
		s.require(!over && other, "want only the lease that is over revoked; it exists: %t, and the other: %t", over, other)
	})
}

// A dead node's delayed claim on a lease that is over is free, like all others on that lease.
func TestALateBidOfADeadNode(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		w := &faultyStore{}
		a := s.start("a", withFaultyStore(w))
		time.Sleep(5 * time.Second)
		caught, deliver := w.intercept(isBid)
		s.put(resource(0), "{}")
		<-caught
		s.crash("a", true)
		s.start("b") // b sees the node's key first, and then the claim
		time.Sleep(100 * time.Millisecond)
		s.memory.Client(a.process.name).Cut(false)
		deliver()
		s.settle(2 * time.Second)
	})
}

// A lost machine's resources fail over as soon as its runners must have stopped, a trust window plus the slack after
// its last renewal, and before etcd deletes its claims.
func TestLostMachineIsDetected(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(50)
		for _, name := range []string{"a", "b", "c", "d"} {
			s.start(name)
		}
		s.settle(5 * time.Second)
		time.Sleep(15 * time.Second) // until the leader has been seen for long enough
		held := s.claimsOf("b")
		s.crash("b", false)
		took := s.settle(5500 * time.Millisecond)
		for _, before := range held {
			now, _ := s.memory.Get(before.Path)
			s.require(now.Created == before.Created, "%s was deleted before it was taken over", before.Path)
		}
		t.Logf("all run again after %v", took)
		s.crash("c", false)
		s.crash("d", false)
		t.Logf("all run again after %v, two being lost", s.settle(6500*time.Millisecond))
	})
}

// A node that disables its own early takeover still monitors its neighbour, and doesn't keep the next node from being
// monitored.
func TestTakeoverAtExpiryIsOneNodesChoice(t *testing.T) {
	t.Parallel()
	expiry := func(cfg *cluster.Config) { cfg.Slack = -1 }
	for _, lost := range [][]string{{"c"}, {"a", "c"}, {"b", "c"}} {
		play(t, func(s *sim) {
			s.memory.Put(cluster.CordonPath("b"), "") // so that everything can be taken over early
			s.putAll(20)
			s.start("a")
			s.start("b", expiry)
			s.start("c")
			s.settle(5 * time.Second)
			time.Sleep(15 * time.Second) // until the leader has been seen for long enough
			for _, name := range lost {
				s.crash(name, false)
			}
			if lost[0] == "a" {
				s.memory.Delete(cluster.CordonPath("b"))
			}
			s.settle(6500 * time.Millisecond)
		})
	}
}

// With the TTL that TTLForSlack returns, the slack passes between the end of a lost node's runner and the next one.
func TestTTLForSlack(t *testing.T) {
	t.Parallel()
	const slack = 10 * time.Second
	ttl := cluster.TTLForSlack(slack)
	if ttl > 25*time.Second || cluster.TTLForSlack(3900*time.Millisecond) != 0 || cluster.TTLForSlack(4*time.Second) <= 8*time.Second {
		t.Errorf("a slack of %v needs a TTL of %v", slack, ttl)
	}
	play(t, func(s *sim) {
		a := holdAlone(s, func(cfg *cluster.Config) { cfg.TTL, cfg.Slack = ttl, slack })
		a.client.Cut(true)
		for !s.checker.isDead(a.process) {
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(slack - 10*time.Millisecond)
		s.require(len(s.checker.heldBy()) == 0, "the resource runs again before the slack is over")
	})
}

// A deposed leader keeps acking renewals that the new one doesn't know of. A node with such an ack runs for longer than
// the new leader's data suggests.
func TestADeposedLeaderAcksRenewals(t *testing.T) {
	for _, ttl := range []time.Duration{8 * time.Second, 20 * time.Second} {
		play(t, func(s *sim) {
			a := holdAlone(s, func(cfg *cluster.Config) { cfg.TTL = ttl })
			s.deposeLeaderWith(a, 0)
			time.Sleep(2 * ttl)
			s.require(s.counts()["b"] == 1, "the peer has not taken over")
		})
	}
}

// A node lease can go silent while the claim leases are renewed, so the monitor must poll those too.
func TestClaimsOutliveTheNodeLease(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		w := &faultyStore{}
		holdAlone(s, withFaultyStore(w))
		w.set(func() { w.renew = func(id cluster.LeaseID) bool { return leaseNumber(id) != 0 } })
		time.Sleep(20 * time.Second)
	})
}

// An operator deletes a node's key. Its runners continue until it notices, and no other node starts them before its
// leases end.
func TestADeletedKeyFreesNothing(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		a := holdAlone(s, func(*cluster.Config) {})
		a.client.Cut(true)
		s.memory.Delete(cluster.NodePath("a"))
		time.Sleep(20 * time.Second)
	})
}

// holdAlone makes node a hold one resource whose runner ends only with its process, next to a node that holds nothing.
func holdAlone(s *sim, change func(*cluster.Config)) *simNode {
	s.checker.minLeaseLeft = 0 // only overlapping runs matter here
	s.put(resource(0), `{"hangs":true}`)
	a := s.start("a", change, s.delayExit)
	s.settle(5 * time.Second)
	s.start("b")
	time.Sleep(20 * time.Second) // until the leader has been seen for long enough
	a.mayExit.Store(true)
	return a
}

// The holder's runner continues until its process exits. The runChecker reports a peer that starts before then.
func TestPeersHonourALongerStopBudget(t *testing.T) {
	t.Parallel()
	faults := []func(*sim){
		func(*sim) {},
		func(s *sim) { s.memory.Delete(cluster.NodePath("a")) },
		func(s *sim) {
			s.memory.Adjust(func(set *clustertest.Settings) { set.StaleAcks = 1 })
			s.memory.ChangeLeader(0)
			time.Sleep(2 * time.Second)
		},
	}
	for stop, ttl := range map[time.Duration]time.Duration{3 * time.Second: 13 * time.Second, 20 * time.Second: 47 * time.Second} {
		for _, fault := range faults {
			play(t, func(s *sim) {
				a := holdAlone(s, func(cfg *cluster.Config) { cfg.TTL, cfg.StopBudget = ttl, stop })
				time.Sleep(ttl) // until the leader has been seen for long enough
				fault(s)
				a.client.Cut(true)
				time.Sleep(stop)
				s.require(!s.checker.isDead(a.process), "the process exits within its stop budget")
				time.Sleep(ttl)
				s.require(s.counts()["b"] == 1, "the peer has not taken over")
			})
		}
	}
}

var losses = flag.Int("sim.losses", long.Count(20, 100), "how many machines to lose in TestLosses")

// Machines are lost, suspended or cut off in one or both directions, singly and together. Runners hang, processes exit
// slowly, and the store elects leaders while deposed ones keep acking renewals. No resource runs twice, although all
// are taken over before any lease expires.
func TestLosses(t *testing.T) {
	const each = 20
	for seed := uint64(1); seed <= uint64(max(1, *losses/each)); seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { loseMachines(t, seed, each) })
		})
	}
}

func loseMachines(t *testing.T, seed uint64, times int) {
	s := newSim(t, seed)
	s.checker.minLeaseLeft = 0 // only overlapping runs matter here
	s.memory.Adjust(func(set *clustertest.Settings) { set.StaleAcks = 0.5 })
	names := []string{"a", "b", "c", "d", "e"}
	for i := range 30 {
		s.put(resource(i), []string{"{}", "{}", `{"hangs":true}`}[i%3])
	}
	begin := func(name string) *simNode { return s.start(name, s.delayExit) }
	for _, name := range names {
		begin(name)
	}
	time.Sleep(30 * time.Second)
	early := 0
	for range times {
		n := s.nodes[names[s.rng.IntN(len(names))]]
		n.mayExit.Store(true)
		if s.rng.IntN(3) == 0 {
			without := s.upTo(2 * time.Second)
			time.AfterFunc(s.upTo(8*time.Second), func() { s.memory.ChangeLeader(without) })
		}
		switch s.rng.IntN(6) {
		case 0, 1:
			s.crash(n.name, false)
		case 2:
			s.note("%s is cut off", n.process.name)
			n.client.Cut(true)
		case 3:
			s.note("%s gets no answers", n.process.name)
			n.client.Adjust(func(net *clustertest.Network) { net.CutAnswers = true })
		case 4:
			s.note("%s was suspended", n.process.name)
			n.client.Jump(s.upTo(10 * time.Second))
		case 5:
			s.deposeLeaderWith(n, s.upTo(2*time.Second))
		}
		time.Sleep(s.upTo(25 * time.Second))
		s.check()
		n.network(clustertest.Network{Request: clustertest.Span{Max: 2 * time.Millisecond}})
		s.reap()
		for _, name := range names {
			if s.nodes[name] == nil {
				begin(name)
			}
		}
		time.Sleep(s.upTo(20 * time.Second))
	}
	time.Sleep(30 * time.Second)
	for _, name := range names {
		early += len(slices.DeleteFunc(s.events(name, cluster.FoundLost), func(e cluster.Event) bool { return e.Err != nil }))
	}
	s.require(early > 0, "nothing was taken over before its lease expired")
	for i := range 30 {
		s.put(resource(i), `{}`) // a hanging runner would kill its process when it leaves
	}
	time.Sleep(30 * time.Second)
	s.end()
	t.Logf("%d losses, %d of them found out early; %d runs", times, early, s.checker.runs)
}

// delayExit makes a process take a while to exit, like one with ten thousand sockets.
func (s *sim) delayExit(cfg *cluster.Config) {
	cfg.Exit = func(err error) {
		s.mu.Lock()
		n := s.pids[cfg.Self.Process.PID]
		s.mu.Unlock()
		s.note("%s exits: %v", n.process.name, err)
		time.Sleep(200 * time.Millisecond)
		s.checker.kill(n.process, false)
		runtime.Goexit()
	}
}
