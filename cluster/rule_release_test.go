package cluster_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
)

// The answer to a release is lost, the watch is late, and the resource is wanted again: one write does it.
func TestAReleaseTakenBackWhileTheWatchLags(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1)
		var lost, writes atomic.Int32
		w := &tamper{}
		w.commit = func(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
			answer, err := w.Store.Commit(ctx, ops)
			for _, op := range ops {
				if isAnnouncement(op) && lost.CompareAndSwap(0, 1) {
					r.memory.Put(cluster.ResourcePath(rigKey(0)), "{}") // wanted again
					return cluster.Answer{}, errUnknown
				}
				if lost.Load() == 1 && isBid(op) {
					writes.Add(1)
				}
			}
			return answer, err
		}
		a := r.start("a", clustertest.Network{Watch: always(200 * time.Millisecond)}, func(_ *rigNode, cfg *cluster.Config) { tampered(w)(cfg) })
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

// A release is announced late, and the answer to what came next tells of it before the watch does.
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

// The same, and then an operator deletes the claim while its holder's watch is late.
func TestAReleaseTakenBackAndDeleted(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		a := announceLate(s, "b")
		time.Sleep(5 * time.Second)
		s.require(s.counts()["a"] == 1, "a does not run it")
		s.memory.Put(cluster.CordonPath("a"), "{}") // so that b is the one to have it
		a.network(clustertest.Network{Request: always(time.Millisecond), Watch: always(2 * time.Second)})
		s.ledger.meddle(func() []cluster.Key {
			s.memory.Delete(cluster.ClaimPath(resource(0)))
			return []cluster.Key{resource(0)}
		})
		time.Sleep(20 * time.Second)
	})
}

// announceLate has node a, whose watch is late, hold a resource that is paused and resumed at once: that a is about to
// release it is written when that is over. Others start after a.
func announceLate(s *sim, others ...string) *simNode {
	s.put(resource(0), "{}")
	w := &tamper{}
	a := s.start("a", tampered(w))
	time.Sleep(5 * time.Second)
	for _, name := range others {
		s.start(name)
		time.Sleep(5 * time.Second)
	}
	a.network(clustertest.Network{Request: always(time.Millisecond), Watch: always(200 * time.Millisecond)})
	time.Sleep(time.Second)
	caught, deliver := w.catch(isAnnouncement)
	s.put(resource(0), `{"paused":true}`)
	<-caught
	s.put(resource(0), "{}") // told after 200 ms
	time.Sleep(240 * time.Millisecond)
	deliver() // told after 440 ms; the node asks again after 250 to 350
	return a
}
