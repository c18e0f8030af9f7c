package cluster_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

func returnAtOnce(context.Context, int64) error { return nil }

func TestLockErrorsNameTheHolder(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		r.hold(r.t.Context(), r.start("holder"), "x", 0)
		r.hold(r.t.Context(), r.start("waiter"), "x", 0)
		c, began := r.start("c"), time.Now()
		err := c.TryLock(r.t.Context(), "x", nil)
		if !errors.Is(err, cluster.ErrLocked) || err.Error() != "locked by holder" || time.Since(began) > 100*time.Millisecond {
			r.t.Errorf("TryLock returned %v after %v", err, time.Since(began))
		}
		ctx, cancel := context.WithTimeout(r.t.Context(), time.Minute)
		defer cancel()
		if err := c.Lock(ctx, "x", nil); !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "by holder") {
			r.t.Errorf("Lock returned %v", err)
		}
	})
}

// slowRevokes delays each revocation for longer than a call waits for its release.
type slowRevokes struct{ cluster.Store }

func (s slowRevokes) Revoke(ctx context.Context, id cluster.LeaseID) error {
	time.Sleep(1500 * time.Millisecond)
	return s.Store.Revoke(ctx, id)
}

func TestTryLockWaitsOutLeftoverKeys(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		a, slow := r.start("a"), r.start("slow", func(cfg *cluster.LockerConfig) { cfg.Store = slowRevokes{cfg.Store} })
		err := a.TryLock(r.t.Context(), "x", func(ctx context.Context, _ int64) error { return slow.TryLock(ctx, "x", nil) })
		if !errors.Is(err, cluster.ErrLocked) || len(r.memory.List(cluster.LocksRoot)) != 1 {
			r.t.Fatalf("want a loser and its key, got %v", err)
		}
		for _, p := range []*lockProcess{a, slow, slow} {
			if err := p.TryLock(r.t.Context(), "x", returnAtOnce); err != nil {
				r.t.Errorf("%s was refused a free lock: %v", p.name, err)
			}
		}
	})
}

func TestTryLockInAnOutage(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		a := r.start("a", func(cfg *cluster.LockerConfig) { cfg.StopBudget = time.Minute })
		began := time.Now()
		err := a.TryLock(r.t.Context(), "x", func(context.Context, int64) error { a.Cut(true); return nil })
		if err != nil || time.Since(began) > 2*time.Second {
			r.t.Errorf("the release took %v: %v", time.Since(began), err)
		}
		for range 5 {
			began = time.Now()
			if err := a.TryLock(r.t.Context(), "y", nil); err == nil || errors.Is(err, cluster.ErrLocked) || time.Since(began) > 5*time.Second {
				r.t.Errorf("TryLock returned %v after %v", err, time.Since(began))
			}
		}
		a.Cut(false)
		time.Sleep(8 * time.Second) // the longest backoff
		if err := a.TryLock(r.t.Context(), "y", returnAtOnce); err != nil {
			r.t.Error(err)
		}
	})
}

func TestLockHonoursItsStopBudget(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		a := r.start("a", func(cfg *cluster.LockerConfig) { cfg.StopBudget = 10 * time.Second })
		r.hold(r.t.Context(), a, "x", 9*time.Second)
		r.hold(r.t.Context(), r.start("b"), "x", 0)
		r.requireHolder(time.Second, "x", "a")
		a.Cut(true)
		r.requireHolder(time.Minute, "x", "b")
		if a.exited.Load() != nil {
			r.t.Error("a had to exit, though its function returned in time")
		}
	})
}
