package cluster_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/base/times"
)

// requireSteady fails the test unless ok becomes true within limit, and then stays true for ten seconds.
func requireSteady(t *testing.T, limit time.Duration, what string, ok func() bool) {
	t.Helper()
	began := time.Now()
	for since := began; time.Since(since) < 10*time.Second; time.Sleep(100 * time.Millisecond) {
		if ok() {
			continue
		}
		if since = time.Now(); since.Sub(began) > limit {
			t.Fatalf("not within %v: %s", limit, what)
		}
	}
}

// keepLock makes p take a lock, and take it again whenever it is lost, until the test ends.
func (r *lockRig) keepLock(p *lockProcess, lock string) {
	r.calls.Go(func() {
		for ctx := r.t.Context(); ctx.Err() == nil; {
			_ = p.Lock(ctx, lock, func(held context.Context, _ int64) error {
				r.enter(p, lock)
				defer r.exit(lock)
				return times.Sleep(held, time.Hour)
			})
		}
	})
}

// An outage ends all terms together, on a disk that lets the store delete only three leases a second.
func TestRecoveryOnASlowDisk(t *testing.T) {
	const ttl, resources = 6 * time.Second, 20
	for name, c := range map[string]struct{ nodes, lockers, locks int }{
		"many nodes":   {20, 0, 0},
		"many lockers": {2, 20, 1},
		"many locks":   {2, 2, 30},
	} {
		t.Run(name, func(t *testing.T) {
			playLocks(t, func(locks *lockRig) {
				r := newRig(locks.t, resources)
				locks.memory = r.memory
				nodes := make([]*rigNode, c.nodes)
				for i := range nodes {
					nodes[i] = r.start(fmt.Sprint("n", i), clustertest.Network{}, func(_ *rigNode, cfg *cluster.Config) { cfg.TTL = ttl })
				}
				defer r.end(nodes...)
				for i := range c.lockers {
					p := locks.start(fmt.Sprint("p", i), func(cfg *cluster.LockerConfig) { cfg.TTL = ttl })
					for lock := range c.locks {
						locks.keepLock(p, fmt.Sprint(lock))
					}
				}
				time.Sleep(3 * time.Second)
				r.memory.Adjust(func(s *clustertest.Settings) { s.RevokeTime = 350 * time.Millisecond })
				r.memory.Stall(10 * time.Second)
				requireSteady(locks.t, 5*time.Minute, "all resources run, and all nodes and lock waiters are back", func() bool {
					running := 0
					for _, n := range nodes {
						running += r.running(n.name)
					}
					return running == resources && len(r.memory.List("nodes/")) == c.nodes &&
						len(r.memory.List(cluster.LocksRoot)) == c.lockers*c.locks
				})
			})
		})
	}
}

// startBackingOff returns a node that has failed to join several times, on a store that would accept it now.
func (r *rig) startBackingOff(network clustertest.Network) *rigNode {
	r.memory.Adjust(func(s *clustertest.Settings) { s.Full = true })
	n := r.start("a", clustertest.Network{})
	for refused := 0; refused < 4; refused += n.callCount("grant") {
		time.Sleep(100 * time.Millisecond)
	}
	time.Sleep(100 * time.Millisecond)
	n.Adjust(func(current *clustertest.Network) { *current = network })
	r.memory.Adjust(func(s *clustertest.Settings) { s.Full = false })
	return n
}

func TestBackoffEndsOnAStoreThatIsAlwaysSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1)
		defer r.end(r.startBackingOff(clustertest.Network{Request: clustertest.Span{Min: 800 * time.Millisecond, Max: 800 * time.Millisecond}}))
		requireSteady(t, time.Minute, "the resource runs", func() bool { return r.running("a") == 1 })
	})
}

func TestBackoffEndsWithAnAbort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1)
		a := r.startBackingOff(clustertest.Network{CutRequests: true})
		defer time.AfterFunc(time.Minute, a.leave).Stop()
		began := time.Now()
		close(a.abort)
		r.group.Wait()
		if took := time.Since(began); took > time.Second {
			t.Errorf("the node ended %v after the abort", took)
		}
	})
}

func TestBackoffIsResetByAStableTerm(t *testing.T) {
	for range 20 { // the delays are random, so one that was not reset may end in time too
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1)
			defer r.end(r.startBackingOff(clustertest.Network{}))
			time.Sleep(time.Minute)
			r.memory.Stall(20 * time.Second)
			time.Sleep(20 * time.Second)
			requireSteady(t, time.Second, "the node is back", func() bool { return len(r.memory.List("nodes/")) == 1 })
		})
	}
}

// The backoff belongs to the process, so it also applies to a caller that times out and calls again, and eventually
// ends for it.
func TestLockBackoffOutlastsACall(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		counted := &rigNode{Client: r.memory.Client("a"), calls: map[string]int{}}
		a := r.start("a", func(cfg *cluster.LockerConfig) { cfg.Store = counted })
		tryLock := func() bool {
			ctx, cancel := context.WithTimeout(r.t.Context(), 300*time.Millisecond)
			defer cancel()
			return a.Lock(ctx, "x", func(context.Context, int64) error { return nil }) == nil
		}
		requireSteady(r.t, 0, "the lock is taken", tryLock)
		counted.callCount("grant")
		r.memory.Stall(time.Minute)
		for range 199 {
			tryLock()
		}
		// two failures, and a call that had nearly timed out before its request
		if grants := counted.callCount("grant"); grants > 3 {
			r.t.Errorf("%d leases were requested from a stalled store", grants)
		}
		requireSteady(r.t, 5*time.Second, "the lock is taken again", tryLock)
	})
}

func TestLockCancelledAtOnceCausesNoBackoff(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		a := r.start("a")
		a.Adjust(func(n *clustertest.Network) {
			n.Request = clustertest.Span{Min: 2 * time.Millisecond, Max: 2 * time.Millisecond}
		})
		for range 2 { // without a term, and with one
			ctx, cancel := context.WithTimeout(r.t.Context(), time.Millisecond)
			_ = a.Lock(ctx, "x", nil)
			cancel()
			began := time.Now()
			err := a.Lock(r.t.Context(), "y", func(context.Context, int64) error { return nil })
			if took := time.Since(began); err != nil || took > 100*time.Millisecond {
				r.t.Errorf("the next Lock took %v and returned %v", took, err)
			}
		}
	})
}
