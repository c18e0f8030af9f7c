package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// terms returns how many terms a node has begun.
func (s *sim) terms(name string) int { return len(s.events(name, cluster.TermStarted)) }

func TestALostNodeKeyEndsTheTerm(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(5)
		s.start("a")
		s.settle(5 * time.Second)
		s.memory.Delete(cluster.NodePath("a"))
		time.Sleep(5 * time.Second)
		s.require(s.terms("a") == 2, "the node has not begun another term")
		s.settle(15 * time.Second)
	})
}

// A store is restored from a snapshot. As an operator should, the test bumps the revision past the old one.
func TestARestoredStoreEndsTheTerm(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(10)
		s.start("a")
		s.start("b")
		s.settle(5 * time.Second)
		old := s.memory.Snapshot()
		for i := range 5 {
			s.put(resource(i), `{"n":2}`)
		}
		time.Sleep(5 * time.Second)
		ended := s.memory.Rev()
		s.checker.editClaims(func() (all []cluster.Key) {
			s.memory.Restore(old)
			for s.memory.Rev() <= ended {
				s.memory.Put("bump", "")
			}
			for key := range s.specs {
				all = append(all, key)
			}
			return all
		})
		time.Sleep(5 * time.Second)
		for _, name := range []string{"a", "b"} {
			s.require(s.terms(name) == 2, "%s has not begun another term", name)
			reason := s.events(name, cluster.TermEnded)[0].Reason
			s.require(reason == "restored", "the term of %s ended because it was %s", name, reason)
		}
		s.settle(15 * time.Second)
	})
}

// A restored snapshot may bring back the key of any earlier term of a node, which must not count as a duplicate
// process.
func TestRestoredNodeKeyIsNotADuplicate(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(10)
		s.start("a")
		s.start("b") // whose process can be proven alive
		s.settle(5 * time.Second)
		old := s.memory.Snapshot()
		for term := 2; term <= 4; term++ {
			ended := s.memory.Rev()
			s.checker.editClaims(func() (all []cluster.Key) {
				s.memory.Restore(old)
				for s.memory.Rev() <= ended {
					s.memory.Put("bump", "")
				}
				for key := range s.specs {
					all = append(all, key)
				}
				return all
			})
			time.Sleep(5 * time.Second) // until that is noticed
			s.settle(20 * time.Second)
			s.require(s.terms("b") == term, "the node has had %d terms; want %d", s.terms("b"), term)
		}
	})
}

// A claim from an earlier term that appears during a later one still belongs to the earlier term, whose lease is not
// renewed.
func TestAnEarlierTermsClaimsAreNotRun(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		w := &faultyStore{revoke: func(cluster.LeaseID) error { return errUnknown }}
		s.start("a", withFaultyStore(w))
		time.Sleep(2 * time.Second)
		caught, deliver := w.intercept(isBid)
		s.put(resource(0), "{}")
		<-caught // it must not be retried
		s.memory.Put(cluster.CordonPath("a"), "{}")
		s.memory.Delete(cluster.NodePath("a"))
		time.Sleep(2 * time.Second)
		s.require(s.terms("a") == 2, "the node has not begun another term")
		deliver()
		_, there := s.memory.Get(cluster.ClaimPath(resource(0)))
		s.require(there, "the late claim was not made")
		time.Sleep(8 * time.Second)
		s.require(len(s.checker.heldBy()) == 0, "it ran on an earlier term's claim")
		s.memory.Delete(cluster.CordonPath("a"))
		s.settle(15 * time.Second)
	})
}

// awaitExit waits until a node's Run has returned, and returns its error.
func (s *sim) awaitExit(n *simNode, within time.Duration) error {
	select {
	case <-n.ended:
		n.mu.Lock()
		defer n.mu.Unlock()
		return n.err
	case <-time.After(within):
		return context.DeadlineExceeded
	}
}

// startDuplicate starts a second process with the id of a running node, and returns both.
func (s *sim) startDuplicate(name string, liveness cluster.Liveness) (first, second *simNode) {
	first = s.nodes[name]
	second = s.start(name, func(cfg *cluster.Config) {
		cfg.Judge = func(cluster.ProcessIdentity) cluster.Liveness { return liveness }
	})
	s.nodes[name] = first
	return first, second
}

func TestASecondProcessIsRefused(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(5)
		s.start("a")
		s.settle(5 * time.Second)
		_, second := s.startDuplicate("a", cluster.Alive)
		err := s.awaitExit(second, time.Second)
		s.require(errors.Is(err, cluster.ErrDuplicate) && strings.Contains(fmt.Sprint(err), "a:7376"), "it was not refused, by address: %v", err)
		s.settle(0)
	})
}

// If the other process can't be checked, its leases are not revoked. If they keep being renewed, it is alive.
func TestUnknownLivenessRevokesNoLeases(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(5)
		s.start("a")
		s.settle(5 * time.Second)
		_, second := s.startDuplicate("a", cluster.Unknown)
		time.Sleep(5 * time.Second)
		s.check()
		err := s.awaitExit(second, 20*time.Second)
		s.require(errors.Is(err, cluster.ErrDuplicate), "it was not refused: %v", err)
		s.settle(0)
	})
}

// A rebooted node can't prove its old process dead, and waits for its lease. That lease lasts longer if the store is
// away or elects leaders, which doesn't mean that anything renews it.
func TestARebootedNodeOutlastsAnOutage(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*sim){
		"restart":       func(s *sim) { s.memory.ChangeLeader(time.Minute) },
		"short restart": func(s *sim) { s.memory.ChangeLeader(12 * time.Second) },
		"stall":         func(s *sim) { s.memory.Stall(time.Minute) },
		"no route":      func(s *sim) { s.nodes["a"].client.Cut(true); time.Sleep(time.Minute); s.nodes["a"].client.Cut(false) },
		"elections": func(s *sim) {
			for range 8 {
				s.memory.ChangeLeader(0)
				time.Sleep(5 * time.Second)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(s *sim) {
				s.putAll(5)
				s.start("a")
				s.settle(5 * time.Second)
				s.crash("a", false)
				a := s.start("a", func(cfg *cluster.Config) {
					cfg.Judge = func(cluster.ProcessIdentity) cluster.Liveness { return cluster.Unknown }
				})
				time.Sleep(2 * time.Second)
				fault(s)
				err := s.awaitExit(a, 90*time.Second)
				s.require(errors.Is(err, context.DeadlineExceeded), "want the node to keep running, but it has ended: %v", err)
				s.settle(0)
			})
		})
	}
}

// An election only delays the refusal of a process whose id is in use.
func TestADuplicateIsRefusedAfterAnElection(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.start("a")
		time.Sleep(time.Second)
		_, second := s.startDuplicate("a", cluster.Unknown)
		time.Sleep(10 * time.Second)
		s.memory.ChangeLeader(time.Second)
		err := s.awaitExit(second, 25*time.Second)
		s.require(errors.Is(err, cluster.ErrDuplicate), "want ErrDuplicate, got %v", err)
	})
}

// A leaving node hands off every resource that another node can take.
func TestLeavingHandsEverythingOff(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(10)
		s.start("a")
		s.start("b")
		s.settle(5 * time.Second)
		time.Sleep(5 * time.Second)
		held := s.counts()["a"]
		a := s.shutdown("a")
		err := s.awaitExit(a, 5*time.Second)
		s.require(err == nil, "it has not left: %v", err)
		s.require(len(a.leaseReport.Leases()) == 0, "its supervisor is to revoke %v, which are revoked", a.leaseReport.Live)
		handed := len(s.events("a", cluster.HandedOff))
		s.require(handed == held, "%d of %d were handed off", handed, held)
		s.settle(longestGap)
	})
}

// A second signal aborts a drain that makes no progress.
func TestAbortEndsADrain(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(10)
		w := &faultyStore{}
		s.start("a", withFaultyStore(w))
		s.start("b")
		s.settle(5 * time.Second)
		time.Sleep(5 * time.Second)
		w.set(func() {
			w.commit = func(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
				if isHandOff(ops[0]) {
					return cluster.Answer{}, errUnknown
				}
				return w.Store.Commit(ctx, ops)
			}
		})
		a := s.shutdown("a")
		err := s.awaitExit(a, 5*time.Second)
		s.require(errors.Is(err, context.DeadlineExceeded), "the drain ended by itself: %v", err)
		a.abort()
		err = s.awaitExit(a, 3*time.Second)
		s.require(err == nil, "it has not left: %v", err)
		s.settle(5 * time.Second)
	})
}

// A lease with a quota of one claim is full only after that claim. Otherwise a node would request leases endlessly.
func TestALeaseForEachClaim(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(3)
		var granted atomic.Int64
		w := &faultyStore{grant: func(cluster.LeaseID) error {
			granted.Add(1)
			time.Sleep(time.Millisecond)
			return nil
		}}
		s.start("a", withFaultyStore(w), func(cfg *cluster.Config) { cfg.ClaimsPerLease = 1 })
		time.Sleep(5 * time.Second)
		// Joining takes four leases. Eight grants then run at a time, and each that ends before the last bid is sent is
		// followed by another, for the reserve. How many do depends on the order of the goroutines.
		first := granted.Load()
		s.require(first <= 4+8+8, "%d leases were granted for three claims, want at most 20", first)
		s.settle(5 * time.Second)
		time.Sleep(5 * time.Second)
		s.require(granted.Load() == first, "%d more leases were granted later, want none", granted.Load()-first)
	})
}
