package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/base/times"
)

// pauseLeader makes the store elect a new leader. resume acts as etcd's old leader does after a long pause: it revokes
// all leases that it knows.
func pauseLeader(memory *clustertest.Memory) (resume func()) {
	known := memory.Leases()
	memory.ChangeLeader(time.Second)
	return func() {
		for _, id := range known {
			memory.RevokeLease(id)
		}
	}
}

// A deposed leader acks renewals for ever. Its successor is elected at once, as in a transfer of leadership, and has
// a short election timeout, so it adds next to nothing to the TTL. The holder's clock is as slow as drm allows.
func TestDeposedLeaderExtendsNoTrust(t *testing.T) {
	t.Parallel()
	electQuickly := func(set *clustertest.Settings) {
		set.Election, set.ExpiryDelay = 100*time.Millisecond, clustertest.Span{}
	}
	for _, ttl := range []time.Duration{6 * time.Second, 8 * time.Second, 140 * time.Second} {
		t.Run(fmt.Sprint("lock ", ttl), func(t *testing.T) {
			playLocks(t, func(r *lockRig) {
				r.memory.Adjust(electQuickly)
				a := r.start("a", func(cfg *cluster.LockerConfig) { cfg.TTL = ttl })
				a.Drift(0.99)
				r.hold(r.t.Context(), a, "x", stopping)
				r.hold(r.t.Context(), r.start("b"), "x", 0)
				r.requireHolder(2*ttl, "x", "a")
				a.Adjust(func(net *clustertest.Network) { net.DeposedLeader = true })
				r.memory.ChangeLeader(0)
				r.requireHolder(ttl+time.Second, "x", "b")
				if a.exited.Load() != nil {
					r.t.Error("a had to exit, though its function returns in time")
				}
			})
		})
		t.Run(fmt.Sprint("resource ", ttl), func(t *testing.T) {
			play(t, func(s *sim) {
				s.memory.Adjust(electQuickly)
				a := holdAlone(s, func(cfg *cluster.Config) { cfg.TTL = ttl })
				a.client.Drift(0.99)
				s.deposeLeaderWith(a, 0)
				time.Sleep(ttl + 2*time.Second)
				s.require(s.counts()["b"] == 1, "the peer has not taken over")
			})
		})
	}
}

// One read confirms the leader for all locks of a process, and needs no permission beyond a lock's own keys.
func TestLocksShareOneConfirmation(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		var w faultyStore
		var reads atomic.Int64
		a := r.start("a", withFaultyLockStore(&w))
		w.set(func() {
			w.commit = func(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
				if !strings.HasPrefix(ops[0].Path+strings.Join(ops[0].Read, ""), cluster.LocksRoot+"mine") {
					return cluster.Answer{}, cluster.ErrRefused
				}
				reads.Add(1)
				return w.Store.Commit(ctx, ops)
			}
		})
		ctx, release := context.WithCancel(r.t.Context())
		for i := range 10 {
			r.hold(ctx, a, fmt.Sprint("mine", i), 0)
		}
		if err := a.Lock(ctx, "denied", nil); !errors.Is(err, cluster.ErrRefused) {
			r.t.Errorf("Lock returned %v, want a refusal", err)
		}
		reads.Store(0)
		r.requireHolder(time.Minute, "mine0", "a")
		if n := reads.Load(); n > 121 {
			r.t.Errorf("%d reads in a minute; want one for each round of renewals", n)
		}
		release()
		r.calls.Wait()
		synctest.Wait() // a round of renewals may have begun at the instant of the release
		reads.Store(0)
		time.Sleep(time.Minute)
		if n := reads.Load(); n > 0 {
			r.t.Errorf("%d reads without a lock; want none", n)
		}
	})
}

// The grant confirms the leader for a lock's first renewals, however old the process's last read is.
func TestLockAfterAnIdlePeriodIsRenewed(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		var w faultyStore
		a := r.start("a", withFaultyLockStore(&w))
		if err := a.Lock(r.t.Context(), "x", returnImmediately); err != nil {
			r.t.Fatal(err)
		}
		time.Sleep(time.Hour + time.Millisecond) // just after a round of renewals, so the first read starts late
		w.set(func() {
			w.commit = func(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
				if ops[0].Path == "" {
					time.Sleep(3500 * time.Millisecond)
				}
				return w.Store.Commit(ctx, ops)
			}
		})
		r.hold(r.t.Context(), a, "x", 0)
		r.requireHolder(time.Minute, "x", "a")
	})
}

// writesKey reports whether op writes a node's key or a lock's key.
func writesKey(op cluster.Op) bool {
	return strings.HasPrefix(op.Path, cluster.NodePath("")) || strings.HasPrefix(op.Path, cluster.LocksRoot)
}

// moveFaults disturb the attempts to move a key to a new lease, until heal is called.
var moveFaults = map[string]func(w *faultyStore) (heal func()){
	"no fault": func(*faultyStore) func() { return func() {} },
	"grant refused": func(w *faultyStore) func() {
		w.set(func() { w.grant = func(cluster.LeaseID) error { return cluster.ErrRefused } })
		return func() { w.set(func() { w.grant = nil }) }
	},
	"grant slow": func(w *faultyStore) func() {
		slow, heal := context.WithCancel(context.Background())
		w.set(func() {
			w.grant = func(cluster.LeaseID) error {
				_ = times.Sleep(slow, 3800*time.Millisecond)
				return nil
			}
		})
		return heal
	},
	"put refused": refuseKeyWrites,
	"put late": func(w *faultyStore) func() {
		_, deliver := w.intercept(writesKey)
		return deliver
	},
	"answer lost": loseAnswers,
}

// refuseKeyWrites makes the store refuse the writes of a node's or a lock's key.
func refuseKeyWrites(w *faultyStore) (heal func()) {
	return failKeyWrites(w, func(context.Context, []cluster.Op) error { return cluster.ErrRefused })
}

// loseAnswers lets the writes of a node's or a lock's key take effect, but reports their outcome as unknown.
func loseAnswers(w *faultyStore) (heal func()) {
	return failKeyWrites(w, func(ctx context.Context, ops []cluster.Op) error {
		_, _ = w.Store.Commit(ctx, ops)
		return errUnknown
	})
}

// failKeyWrites calls fail in place of each commit that writes a node's or a lock's key, until heal is called.
func failKeyWrites(w *faultyStore, fail func(context.Context, []cluster.Op) error) (heal func()) {
	w.set(func() {
		w.commit = func(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
			if slices.ContainsFunc(ops, writesKey) {
				return cluster.Answer{}, fail(ctx, ops)
			}
			return w.Store.Commit(ctx, ops)
		}
	})
	return func() { w.set(func() { w.commit = nil }) }
}

// electTwice makes two leaders in a row pause and resume, with a fault after each election. The fault ends shortly
// before the leader resumes, so the move succeeds only if it is retried promptly.
func electTwice(memory *clustertest.Memory, fault func() (heal func()), resumed func(resume func())) {
	for range 2 {
		heal, resume := fault(), pauseLeader(memory)
		time.Sleep(6 * time.Second)
		heal()
		time.Sleep(2 * time.Second)
		resumed(resume)
	}
}

func withFaultyLockStore(w *faultyStore) func(*cluster.LockerConfig) {
	return func(cfg *cluster.LockerConfig) { w.Store, cfg.Store = cfg.Store, w }
}

func TestResumedLeaderRunsNothingTwice(t *testing.T) {
	t.Parallel()
	for name, fault := range moveFaults {
		t.Run(name, func(t *testing.T) {
			play(t, func(s *sim) {
				var w faultyStore
				s.putAll(10)
				a := s.start("a", withFaultyStore(&w))
				s.start("b")
				time.Sleep(10 * time.Second)
				electTwice(s.memory, func() func() { return fault(&w) }, func(resume func()) {
					a.client.Cut(true) // so that its runners continue
					s.checker.revokeInherited(resume)
					time.Sleep(2500 * time.Millisecond)
					s.require(len(s.memory.List("claims/")) == 0, "resources were claimed while their holder may run them")
					a.client.Cut(false)
					time.Sleep(time.Minute)
					s.settle(time.Second)
				})
			})
		})
	}
}

// An election restarts no runner, leaves no unused lease behind, and delays no later failover.
func TestFailoverAfterAnElection(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		end    func(*sim)
		within time.Duration
	}{
		"machine lost":  {func(s *sim) { s.crash("a", false) }, 5500 * time.Millisecond},
		"worker killed": {func(s *sim) { s.crash("a", true) }, time.Second},
		"restarted": {func(s *sim) {
			s.crash("a", false)
			s.start("a", func(cfg *cluster.Config) {
				cfg.Judge = func(cluster.ProcessIdentity) cluster.Liveness { return cluster.Dead }
			})
		}, 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(s *sim) {
				s.putAll(10)
				s.start("a")
				s.start("b")
				time.Sleep(10 * time.Second)
				epochs, leases := s.checker.epochs(), len(s.memory.Leases())
				pauseLeader(s.memory)
				time.Sleep(15 * time.Second)
				s.require(maps.Equal(epochs, s.checker.epochs()), "the election has restarted runners")
				s.require(len(s.memory.Leases()) == leases+2, "%d leases have become %d; want one more for each node's new claims",
					leases, len(s.memory.Leases()))
				s.require(len(s.events("", cluster.LostLease)) == 0, "a replaced lease was reported as lost")
				c.end(s)
				s.settle(c.within)
			})
		})
	}
}

// A supervisor that revokes a dead worker's leases begins with the node lease, although an election has made that the
// newest.
func TestReplacedNodeLeaseIsReportedFirst(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		var last atomic.Pointer[cluster.LeaseReport]
		s.putAll(10)
		s.start("a", func(cfg *cluster.Config) {
			cfg.ReportLeases = func(report cluster.LeaseReport) { last.Store(&report) }
		})
		time.Sleep(10 * time.Second)
		pauseLeader(s.memory)
		time.Sleep(15 * time.Second)
		node, _ := s.memory.Get(cluster.NodePath("a"))
		leases := last.Load().Leases()
		s.require(node.Lease != slices.Min(leases), "the node lease is still the oldest of %v", leases)
		s.require(node.Lease == leases[0], "the leases are reported as %v, want the node lease %v first", leases, node.Lease)
	})
}

// A cordon on the node's lease, as drm drain --until-exit writes it, outlasts elections and ends with the node.
func TestDrainUntilExitOutlastsElections(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(10)
		s.start("a")
		s.start("b")
		time.Sleep(10 * time.Second)
		node, _ := s.memory.Get(cluster.NodePath("a"))
		_, err := s.memory.Client("hook").Commit(t.Context(), []cluster.Op{{Path: cluster.CordonPath("a"), Value: []byte(drain), Lease: node.Lease}})
		s.require(err == nil, "write the cordon: %v", err)
		for range 2 {
			pauseLeader(s.memory)
			time.Sleep(15 * time.Second)
			s.require(s.counts()["b"] == 10, "after an election the nodes run %v, want all on b", s.counts())
		}
		_, exists := s.memory.TimeToLive(node.Lease)
		s.require(!exists, "the inherited lease is still there")
		s.crash("a", false)
		time.Sleep(time.Minute)
		_, exists = s.memory.Get(cluster.CordonPath("a"))
		s.require(!exists, "the cordon has outlasted its node")
	})
}

func TestResumedLeaderTakesNoLock(t *testing.T) {
	t.Parallel()
	for name, fault := range moveFaults {
		t.Run(name, func(t *testing.T) {
			playLocks(t, func(r *lockRig) {
				var w faultyStore
				ctx, release := context.WithCancel(r.t.Context())
				r.hold(ctx, r.start("a", withFaultyLockStore(&w)), "x", stopping)
				r.hold(r.t.Context(), r.start("b"), "x", 0)
				electTwice(r.memory, func() func() { return fault(&w) }, func(resume func()) {
					resume()
					r.requireHolder(20*time.Second, "x", "a")
				})
				release()
				r.requireHolder(2*time.Second, "x", "b")
				if left := r.memory.Leases(); len(left) != 1 {
					r.t.Errorf("leases left: %v", left)
				}
			})
		})
	}
}

func TestLeaseMoveBacksOffDuringALastingFault(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		var w faultyStore
		var grants atomic.Int64
		r.hold(r.t.Context(), r.start("a", withFaultyLockStore(&w)), "x", stopping)
		w.set(func() { w.grant = func(cluster.LeaseID) error { grants.Add(1); return cluster.ErrRefused } })
		pauseLeader(r.memory)
		time.Sleep(8 * time.Minute)
		grants.Store(0)
		r.requireHolder(time.Minute, "x", "a")
		if n := grants.Load(); n < 3 || n > 19 {
			r.t.Errorf("%d grants in a minute; want one every 3.2 to 16 s", n)
		}
	})
}

func TestLockWaiterReplacesItsLeaseBeforeItRuns(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		ctx, cancel := context.WithTimeout(r.t.Context(), 20*time.Second)
		defer cancel()
		r.hold(ctx, r.start("a"), "x", 0)
		b := r.start("b")
		b.Adjust(func(n *clustertest.Network) { n.Request = clustertest.Span{Min: time.Millisecond} })
		resume := make(chan func(), 1)
		time.AfterFunc(time.Second, func() { resume <- pauseLeader(r.memory) })
		err := b.Lock(r.t.Context(), "x", func(held context.Context, _ int64) error {
			(<-resume)()
			time.Sleep(10 * time.Second)
			return context.Cause(held)
		})
		if err != nil {
			r.t.Errorf("the lock was lost: %v", err)
		}
	})
}

// While the outcome of the move is unknown, the key may be on the new lease.
func TestLockNeedsBothLeasesWhileItMoves(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		var w faultyStore
		a := r.start("a", withFaultyLockStore(&w), func(cfg *cluster.LockerConfig) {
			follow := cfg.Follow
			cfg.Follow = func(ctx context.Context, below string, after int64, out chan<- cluster.Batch) error {
				briefly, cancel := context.WithTimeout(ctx, time.Second)
				defer cancel()
				err := follow(briefly, below, after, out)
				<-ctx.Done() // a stalled watch
				return err
			}
		})
		r.hold(r.t.Context(), a, "x", stopping)
		r.hold(r.t.Context(), r.start("b"), "x", 0)
		loseAnswers(&w)
		pauseLeader(r.memory)
		time.Sleep(3 * time.Second)
		w.set(func() { w.renew = func(id cluster.LeaseID) bool { return leaseNumber(id) == 0 } })
		r.requireHolder(15*time.Second, "x", "b")
		if a.exited.Load() != nil {
			r.t.Error("a had to exit, though its function returns in time")
		}
	})
}

func TestLockKeepsItsDeadlineAfterAnElection(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		a := r.start("a")
		r.hold(r.t.Context(), a, "x", time.Minute)
		pauseLeader(r.memory)
		time.Sleep(20 * time.Second)
		if cluster.Instant(a.deadline.Load()) <= a.Clock() || a.exited.Load() != nil {
			r.t.Error("the deadline is not that of the new lease")
		}
		a.Cut(true)
		time.Sleep(5 * time.Second)
		if a.exited.Load() == nil {
			r.t.Error("the process has not ended in time")
		}
	})
}
