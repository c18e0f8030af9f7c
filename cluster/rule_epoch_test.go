package cluster_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
)

// A hand-off with an unknown outcome commits late, or has committed without a response.
func TestALateHandOff(t *testing.T) {
	begin := func(s *sim, spec string) (a *simNode, w *faultyStore) {
		for i := range 4 {
			s.put(resource(i), spec)
		}
		w = &faultyStore{}
		a = s.start("a", withFaultyStore(w))
		time.Sleep(5 * time.Second)
		return a, w
	}
	t.Run("resource kept running", func(t *testing.T) {
		play(t, func(s *sim) {
			_, w := begin(s, "{}")
			caught, deliver := w.intercept(isHandOff)
			s.start("b")
			<-caught
			time.Sleep(2 * time.Second)
			s.settle(0)
			deliver()
			time.Sleep(5 * time.Second)
			s.settle(5 * time.Second)
		})
	})
	t.Run("resource had not run", func(t *testing.T) {
		play(t, func(s *sim) {
			_, w := begin(s, `{"invalid":true}`)
			caught, deliver := w.intercept(isHandOff)
			s.start("b")
			<-caught
			// or the hand-off would be retried; a cordon doesn't affect its guards
			s.memory.Put(cluster.CordonPath("b"), "{}")
			for i := range 4 {
				s.put(resource(i), "{}")
			}
			s.settle(5 * time.Second)
			deliver()
			time.Sleep(5 * time.Second)
			s.memory.Delete(cluster.CordonPath("b"))
			s.settle(15 * time.Second)
		})
	})
	t.Run("that was done", func(t *testing.T) {
		play(t, func(s *sim) {
			a, w := begin(s, "{}")
			s.start("b")
			var done atomic.Bool
			w.set(func() {
				w.commit = func(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
					answer, err := w.Store.Commit(ctx, ops)
					if isHandOff(ops[0]) && done.CompareAndSwap(false, true) {
						a.network(clustertest.Network{Watch: clustertest.Span{Min: 2 * time.Second, Max: 2 * time.Second}})
						return cluster.Answer{}, errors.Join(errUnknown, err)
					}
					return answer, err
				}
			})
			time.Sleep(10 * time.Second)
			s.require(done.Load(), "nothing was handed off")
			a.network(clustertest.Network{})
			s.settle(5 * time.Second)
		})
	})
}

// A release with an unknown outcome commits late, after the resource was resumed.
func TestALateRelease(t *testing.T) {
	for name, spec := range map[string]string{"resource had run": "{}", "resource had not run": `{"invalid":true}`} {
		t.Run(name, func(t *testing.T) { releaseLate(t, spec, isRelease, 2*time.Second) })
		t.Run(name+", announced", func(t *testing.T) { releaseLate(t, spec, isAnnouncement, 2*time.Second) })
	}
}

// The response to a release is lost and the resource is resumed. It must run under a claim that is not marked as
// released.
func TestReleaseWithoutAResponse(t *testing.T) {
	releaseLate(t, "{}", isAnnouncement, 0)
}

func releaseLate(t *testing.T, spec string, step func(cluster.Op) bool, after time.Duration) {
	play(t, func(s *sim) {
		s.put(resource(0), spec)
		w := &faultyStore{}
		s.start("a", withFaultyStore(w))
		time.Sleep(5 * time.Second)
		caught, deliver := w.intercept(step)
		s.put(resource(0), `{"paused":true}`)
		<-caught
		s.put(resource(0), "{}") // before the release is retried
		time.Sleep(after)
		deliver()
		time.Sleep(2 * time.Second)
		s.settle(20 * time.Second)
		claim, _ := s.memory.Get(cluster.ClaimPath(resource(0)))
		s.require(!released(claim.Value), "it runs under the claim %s", claim.Value)
	})
}

// A resource that is paused and resumed restarts without a cooldown, because the holder marks its claim as released
// before deleting it.
func TestPausedAndResumed(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(10)
		s.start("a")
		s.start("b")
		s.settle(10 * time.Second)
		for i := range 10 {
			s.put(resource(i), `{"paused":true}`)
		}
		time.Sleep(time.Second)
		for i := range 10 {
			_, there := s.memory.Get(cluster.ClaimPath(resource(i)))
			s.require(!there, "the claim of %s was not released", resource(i))
			s.put(resource(i), "{}")
		}
		time.Sleep(time.Second)
		s.settle(0)
	})
}

// The response to a bid arrives long after the watch has delivered the claim's deletion. A wrong start depends on
// goroutine order, so the test uses several seeds.
func TestResponseOvertakenByTheWatch(t *testing.T) {
	t.Parallel()
	for seed := range uint64(5) {
		overtakenAnswer(t, seed+1)
	}
}

func overtakenAnswer(t *testing.T, seed uint64) {
	playSeed(t, seed, func(s *sim) {
		w := &faultyStore{}
		s.start("a", withFaultyStore(w))
		time.Sleep(2 * time.Second)
		claimed, answered := make(chan struct{}), make(chan struct{})
		var held atomic.Bool
		w.set(func() {
			w.commit = func(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
				answer, err := w.Store.Commit(ctx, ops)
				if ops[0].Path == cluster.ClaimPath(resource(0)) && !ops[0].Delete && held.CompareAndSwap(false, true) {
					close(claimed)
					<-answered
				}
				return answer, err
			}
		})
		s.put(resource(0), "{}")
		<-claimed
		time.Sleep(500 * time.Millisecond)
		s.put(resource(0), `{"paused":true}`)
		time.Sleep(1500 * time.Millisecond)
		_, there := s.memory.Get(cluster.ClaimPath(resource(0)))
		s.require(!there, "the claim was not released")

		s.memory.Put(cluster.CordonPath("a"), "{}") // so that another node gets it
		s.start("b")
		s.put(resource(0), "{}")
		s.settle(15 * time.Second)
		close(answered)
		time.Sleep(2 * time.Second)
		s.check()
		s.settle(0)
	})
}

// A rewrite with an unknown outcome commits late, after another one.
func TestALateRewrite(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.put(resource(0), "{}")
		w := &faultyStore{}
		s.start("a", withFaultyStore(w))
		s.settle(5 * time.Second)
		caught, deliver := w.intercept(isBid)
		s.put(resource(0), `{"n":2}`)
		<-caught
		time.Sleep(2 * time.Second)
		s.settle(0)
		deliver()
		time.Sleep(2 * time.Second)
		s.settle(5 * time.Second)
	})
}

// A bid with an unknown outcome has committed.
func TestALateBid(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		w := &faultyStore{}
		s.start("a", withFaultyStore(w))
		caught, deliver := w.intercept(isBid)
		s.put(resource(0), "{}")
		<-caught
		time.Sleep(100 * time.Millisecond) // shorter than the retry interval
		deliver()
		s.settle(5 * time.Second)
	})
}

// A removal that the watch has missed is found by a listing.
func TestADeletionFoundByListing(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(2)
		a := s.start("a")
		s.settle(5 * time.Second)
		a.network(clustertest.Network{StallWatch: true})
		s.remove(resource(0))
		s.memory.Compact()
		a.network(clustertest.Network{})
		s.settle(3 * time.Second)
	})
}

// Another client rewrites a claim on the same lease, and a listing is the first to show it.
func TestAForeignPutFoundByListing(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.put(resource(0), "{}")
		a := s.start("a")
		s.settle(5 * time.Second)
		a.network(clustertest.Network{StallWatch: true})
		path := cluster.ClaimPath(resource(0))
		s.checker.editClaims(func() []cluster.Key {
			claim, _ := s.memory.Get(path)
			op := cluster.Op{Path: path, Value: claim.Value, Lease: claim.Lease}
			if _, err := s.memory.Client("operator").Commit(t.Context(), []cluster.Op{op}); err != nil {
				t.Error(err)
			}
			return []cluster.Key{resource(0)}
		})
		s.memory.Compact()
		a.network(clustertest.Network{Request: clustertest.Span{Max: 2 * time.Millisecond}})
		time.Sleep(5 * time.Second)
		claim, _ := s.memory.Get(path)
		s.require(s.checker.epochs()[resource(0)] == claim.Rev, "it was not run again under its new epoch")
	})
}

// A hand-off is slow, and its target begins to leave meanwhile.
func TestHandOffToALeavingNode(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(4)
		slow, keeps := &faultyStore{}, &faultyStore{}
		s.start("a", withFaultyStore(slow))
		time.Sleep(5 * time.Second)
		begun := make(chan struct{})
		begin := sync.OnceFunc(func() { close(begun) })
		slow.set(func() {
			slow.commit = func(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
				if isHandOff(ops[0]) {
					begin()
					time.Sleep(2 * time.Second)
				}
				return slow.Store.Commit(ctx, ops)
			}
		})
		keeps.revoke = func(cluster.LeaseID) error { return errUnknown }
		s.start("b", withFaultyStore(keeps))
		<-begun
		s.shutdown("b")
		time.Sleep(5 * time.Second)
		s.settle(15 * time.Second)
	})
}

// A claim arrives on a lease that is lost, and can't be rewritten or revoked for a while.
func TestNothingStartsOnALostLease(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(4)
		w := &faultyStore{}
		s.memory.Put(cluster.CordonPath("a"), "{}")
		a := s.start("a", withFaultyStore(w))
		s.start("b")
		s.settle(5 * time.Second)
		time.Sleep(5 * time.Second)
		intake := cluster.LeaseID(0)
		for _, r := range s.memory.List("nodes/a") {
			intake = r.Lease + 2
		}
		w.set(func() {
			w.renew = func(id cluster.LeaseID) bool { return id != intake }
			w.revoke = func(cluster.LeaseID) error { return errUnknown }
			w.grant = func(cluster.LeaseID) error { return errUnknown }
			w.commit = func(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
				if slices.ContainsFunc(ops, isBid) {
					return cluster.Answer{}, errUnknown
				}
				return w.Store.Commit(ctx, ops)
			}
		})
		time.Sleep(3200 * time.Millisecond)
		s.memory.Delete(cluster.CordonPath("a"))
		time.Sleep(3 * time.Second)
		s.check()
		for _, r := range s.memory.List("claims/") {
			if r.Lease == intake {
				s.note("%s is on the lost lease", r.Path)
			}
		}
		s.require(s.counts()["a"] == 0, "%d run on a lost lease", s.counts()["a"])
		w.set(func() { w.renew, w.revoke, w.grant, w.commit = nil, nil, nil, nil })
		s.settle(25 * time.Second)
		s.require(!s.checker.isDead(a.process), "the process ended")
	})
}

// The response to a release is lost, the watch lags, and the resource is resumed. One write suffices to run it again.
func TestAReleaseTakenBackWhileTheWatchLags(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1)
		var lost, writes atomic.Int32
		w := &faultyStore{}
		w.commit = func(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
			answer, err := w.Store.Commit(ctx, ops)
			for _, op := range ops {
				if isAnnouncement(op) && lost.CompareAndSwap(0, 1) {
					r.memory.Put(cluster.ResourcePath(rigKey(0)), "{}") // resumed
					return cluster.Answer{}, errUnknown
				}
				if lost.Load() == 1 && isBid(op) {
					writes.Add(1)
				}
			}
			return answer, err
		}
		a := r.start("a", clustertest.Network{Watch: always(200 * time.Millisecond)}, func(_ *rigNode, cfg *cluster.Config) { withFaultyStore(w)(cfg) })
		time.Sleep(10 * time.Second)
		r.memory.Put(cluster.ResourcePath(rigKey(0)), `{"paused":true}`)
		time.Sleep(10 * time.Second)
		if r.running("a") != 1 {
			t.Error("it does not run")
		}
		if n := writes.Load(); n > 5 {
			t.Errorf("%d writes of one claim to have it run again", n)
		}
		r.end(a)
	})
}

// The write that marks a claim as released commits late, and the response to the next request shows it before the watch
// does.
func TestNothingRunsUnderAReleasedClaim(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		announceLate(s)
		time.Sleep(2 * time.Second)
		s.settle(20 * time.Second)
		claim, _ := s.memory.Get(cluster.ClaimPath(resource(0)))
		s.require(!released(claim.Value), "it runs under the claim %s", claim.Value)
	})
}

// A claim is marked as released late and taken back, and an operator then deletes it while its holder's watch lags.
func TestAReleaseTakenBackAndDeleted(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		a := announceLate(s, "b")
		time.Sleep(5 * time.Second)
		s.require(s.counts()["a"] == 1, "a does not run it")
		s.memory.Put(cluster.CordonPath("a"), "{}") // so that b becomes the target
		a.network(clustertest.Network{Request: always(time.Millisecond), Watch: always(2 * time.Second)})
		s.checker.editClaims(func() []cluster.Key {
			s.memory.Delete(cluster.ClaimPath(resource(0)))
			return []cluster.Key{resource(0)}
		})
		time.Sleep(20 * time.Second)
	})
}

// announceLate makes node a, whose watch lags, hold a resource that is paused and immediately resumed. The write that
// marks the claim as released commits only after that. The other nodes start after a.
func announceLate(s *sim, others ...string) *simNode {
	s.put(resource(0), "{}")
	w := &faultyStore{}
	a := s.start("a", withFaultyStore(w))
	time.Sleep(5 * time.Second)
	for _, name := range others {
		s.start(name)
		time.Sleep(5 * time.Second)
	}
	a.network(clustertest.Network{Request: always(time.Millisecond), Watch: always(200 * time.Millisecond)})
	time.Sleep(time.Second)
	caught, deliver := w.intercept(isAnnouncement)
	s.put(resource(0), `{"paused":true}`)
	<-caught
	s.put(resource(0), "{}") // delivered after 200 ms
	time.Sleep(240 * time.Millisecond)
	deliver() // delivered after 440 ms; the node retries after 250 to 350 ms
	return a
}
