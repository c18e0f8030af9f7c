package cluster_test

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// The store rejects a whole request if a lease in it is gone, so claims on two leases go into two requests.
func TestARequestIsOnOneLease(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		var mixed atomic.Bool
		w := &faultyStore{}
		w.commit = func(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
			if slices.ContainsFunc(ops, func(op cluster.Op) bool { return op.Lease != ops[0].Lease }) {
				mixed.Store(true)
			}
			return w.Store.Commit(ctx, ops)
		}
		s.start("a", withFaultyStore(w), func(cfg *cluster.Config) { cfg.ClaimsPerLease = cluster.MaxCommit / 4 })
		time.Sleep(5 * time.Second) // until it has spare leases
		s.putAll(3 * cluster.MaxCommit)
		time.Sleep(5 * time.Second)
		s.require(!mixed.Load(), "a request was on several leases")
		s.settle(5 * time.Second)
	})
}

func TestThreeThousandResources(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(3000)
		s.start("a")
		s.settle(10 * time.Second)
	})
}

// A node receives claims and starts none of them. It gets no more than its intake lease's quota.
func TestABlackHoleIsGivenNoMoreThanItsCredit(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(2500)
		s.start("a")
		s.settle(10 * time.Second)
		hole := &faultyStore{commit: nil}
		hole.commit = func(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
			if ops[0].Path == "" {
				return cluster.Answer{}, errUnknown
			}
			return hole.Store.Commit(ctx, ops)
		}
		s.start("b", withFaultyStore(hole))
		time.Sleep(2 * time.Minute)
		given := 2500 - s.counts()["a"]
		s.require(given > 500 && given <= maxClaimsOnLease, "%d was given to a node that starts nothing", given)
		hole.set(func() { hole.commit = nil })
		time.Sleep(time.Minute)
		s.settle(0)
		s.requireBalanced([]string{"a", "b"})
	})
}

// A node has started all of its claims, requests its next intake lease, and starts nothing from then on. One more claim
// arrives during the slow grant, so the new lease is not announced.
func TestIntakeLeaseWaitsForUnstartedClaims(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(2500)
		s.start("a")
		s.settle(10 * time.Second)
		hole := &faultyStore{}
		asked, granted := make(chan cluster.LeaseID, 1), make(chan struct{})
		hole.grant = func(id cluster.LeaseID) error {
			// all except its node lease, its first two claim leases and the shortest one
			if n := leaseNumber(id); n > 2 && n < 1<<16-1 {
				asked <- id
				<-granted
			}
			return nil
		}
		s.start("b", withFaultyStore(hole))
		next := <-asked
		hole.set(func() {
			hole.commit = func(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
				if ops[0].Path == "" {
					return cluster.Answer{}, errUnknown
				}
				return hole.Store.Commit(ctx, ops)
			}
		})
		claim := cluster.Op{Path: cluster.ClaimPath(resource(2500)), Value: []byte(`{"node":"b","from":"a"}`), Lease: next - 1}
		if _, err := s.memory.Client("another").Commit(t.Context(), []cluster.Op{claim}); err != nil {
			s.fail(err.Error())
		}
		s.put(resource(2500), "{}")
		time.Sleep(time.Second)
		close(granted)
		time.Sleep(time.Minute)
		given := len(s.memory.List("claims/")) - s.counts()["a"]
		s.require(given > 900 && given <= maxClaimsOnLease, "%d was given to a node that starts nothing any more", given)
		hole.set(func() { hole.commit = nil })
		time.Sleep(time.Minute)
		s.settle(0)
		s.requireBalanced([]string{"a", "b"})
	})
}

// While the store accepts no writes, no runner is stopped for rebalancing.
func TestNothingMovesWhileTheStoreIsFull(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(20)
		s.start("a")
		b := s.start("b")
		s.settle(5 * time.Second)
		time.Sleep(20 * time.Second)
		full := func(is bool) { s.memory.Adjust(func(set *clustertest.Settings) { set.Full = is }) }
		s.memory.Put(cluster.CordonPath("b"), "for now")
		for key, p := range s.checker.heldBy() {
			if p == b.process {
				s.remove(key)
			}
		}
		time.Sleep(20 * time.Second)
		full(true)
		s.memory.Delete(cluster.CordonPath("b")) // a full store accepts deletions; b should now get half of a's resources
		time.Sleep(30 * time.Second)
		for _, e := range s.events("a", cluster.Stopped) {
			s.require(e.Reason != "moving", "%s was stopped for a move that can't be made", e.Key)
		}
		s.settle(0)
		full(false)
		time.Sleep(10 * time.Second)
		s.settle(0)
		s.requireBalanced([]string{"a", "b"})
	})
}

// A full store rejects requests immediately, so a node that retried without a delay would overload it.
func TestFullStoreIsRetriedWithBackoff(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(10)
		var asked atomic.Int32
		w := &faultyStore{}
		w.commit = func(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
			asked.Add(1)
			return w.Store.Commit(ctx, ops)
		}
		a := s.start("a", withFaultyStore(w))
		s.start("b")
		s.settle(5 * time.Second)
		a.network(clustertest.Network{Request: clustertest.Span{Min: time.Millisecond, Max: time.Millisecond}})
		s.memory.Adjust(func(set *clustertest.Settings) { set.Full = true })
		asked.Store(0)
		s.shutdown("a")
		time.Sleep(10 * time.Second)
		s.require(asked.Load()/10 < 20, "%d requests in a second", asked.Load()/10)
		s.memory.Adjust(func(set *clustertest.Settings) { set.Full = false })
		s.require(s.awaitExit(a, 15*time.Second) == nil, "it has not left")
	})
}

// A resource that fails permanently is tried once, until its spec changes.
func TestAPermanentErrorIsNotRepeated(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.put(resource(0), `{"refused":true}`)
		s.start("a")
		time.Sleep(2 * time.Minute)
		ran := len(s.events("a", cluster.Started))
		s.require(ran == 1, "it ran %d times", ran)
		s.put(resource(0), "{}")
		s.settle(5 * time.Second)
	})
}

// drainWithFailingWrites drains a node whose writes all fail from its first hand-off on, and returns when its stopped
// resources wait for another attempt. The returned function lets its writes through again.
func drainWithFailingWrites(s *sim) (heal func()) {
	s.putAll(20)
	w := &faultyStore{}
	s.start("a", withFaultyStore(w))
	s.start("b")
	s.settle(10 * time.Second)
	time.Sleep(10 * time.Second)
	failing := false
	w.set(func() {
		w.commit = func(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
			w.mu.Lock()
			failing = failing || slices.ContainsFunc(ops, isHandOff)
			fails := failing && slices.ContainsFunc(ops, func(op cluster.Op) bool { return op.Path != "" })
			w.mu.Unlock()
			if fails {
				return cluster.Answer{}, errUnknown
			}
			return w.Store.Commit(ctx, ops)
		}
	})
	s.memory.Put(cluster.CordonPath("a"), drain)
	time.Sleep(10 * time.Second)
	s.require(s.counts()["a"] == 0 && s.counts()["b"] == 10, "held before the fault was healed: %v", s.counts())
	return func() { w.set(func() { w.commit = nil }) }
}

// A drain is cancelled while stopped resources wait to be handed off. They restart on the same node.
func TestADrainUndoneStrandsNothing(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		heal := drainWithFailingWrites(s)
		s.memory.Delete(cluster.CordonPath("a"))
		time.Sleep(100 * time.Millisecond)
		heal()
		s.settle(5 * time.Second)
		s.require(s.counts()["a"] == 10, "these are held: %v", s.counts())
	})
}

// The only target dies during a drain. The resources that were stopped for it restart on the same node.
func TestADrainWithoutATargetStrandsNothing(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		heal := drainWithFailingWrites(s)
		s.crash("b", true)
		time.Sleep(100 * time.Millisecond)
		heal()
		held := func() int { return s.counts()["a"] }
		for began := time.Now(); held() < 10 && time.Since(began) < 5*time.Second; {
			time.Sleep(10 * time.Millisecond)
		}
		s.require(held() == 10, "a runs %d of the 10 that it holds and no other node can take", held())
	})
}

// A claim lands on a draining node while the others have no credit. It runs there until they do.
func TestADrainWaitsWithoutAGap(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(2500)
		s.start("a")
		s.settle(10 * time.Second)
		hole := &faultyStore{}
		hole.commit = func(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
			if ops[0].Path == "" {
				return cluster.Answer{}, errUnknown
			}
			return hole.Store.Commit(ctx, ops)
		}
		s.start("b", withFaultyStore(hole))
		s.memory.Put(cluster.CordonPath("a"), drain)
		time.Sleep(time.Minute)
		held := s.counts()["a"]
		s.require(held == 1500, "a runs %d beside the 1,000 that were given to a node that starts nothing", held)
		claims := s.memory.List("claims/")
		own := claims[slices.IndexFunc(claims, func(r cluster.Record) bool { return strings.HasPrefix(string(r.Value), `{"node":"a"`) })].Lease
		landed := resource(2500)
		s.specs[landed] = "{}"
		// in one revision, because a claim without its resource is deleted
		if _, err := s.memory.Client("c").Commit(t.Context(), []cluster.Op{
			{Path: cluster.ClaimPath(landed), Value: []byte(`{"node":"a","from":"c"}`), Lease: own},
			{Path: cluster.ResourcePath(landed), Value: []byte("{}")},
		}); err != nil {
			s.fail(err.Error())
		}
		time.Sleep(5 * time.Second)
		s.require(s.counts()["a"] == held+1, "a runs %d, and not the resources handed to it", s.counts()["a"])
		hole.set(func() { hole.commit = nil })
		s.watch("a is drained", drained("a"))
		s.settle(10 * time.Second)
	})
}

// A joining node gets its exact share even if the last hand-offs fail and leave only a tolerable imbalance.
func TestJoinCompletesAfterALostHandOff(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(4)
		w := &faultyStore{}
		s.start("a", withFaultyStore(w))
		s.settle(10 * time.Second)
		w.set(func() {
			w.commit = func(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
				if !slices.ContainsFunc(ops, isHandOff) {
					return w.Store.Commit(ctx, ops)
				}
				w.set(func() { w.commit = nil })
				time.Sleep(time.Second)
				return cluster.Answer{}, errUnknown
			}
		})
		s.start("b")
		time.Sleep(2 * time.Minute)
		s.require(s.counts()["a"] == 2 && s.counts()["b"] == 2, "the joining node lacks its share: %v", s.counts())
	})
}
