package tokens

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/statetest"
)

// slowEndpoint is a token endpoint that answers ten requests a second, one after another.
type slowEndpoint struct {
	servers      limit.Servers
	worker       chan struct{}
	queued, most atomic.Int64
	served       atomic.Int64
}

func (e *slowEndpoint) prepareLogin() (Login, error) {
	return Login{Secret: "s", RefreshToken: "r", Servers: &e.servers, Request: func(context.Context, string) (Grant, error) {
		e.most.Store(max(e.most.Load(), e.queued.Add(1)))
		defer e.queued.Add(-1)
		e.worker <- struct{}{}
		time.Sleep(100 * time.Millisecond)
		<-e.worker
		e.served.Add(1)
		return Grant{AccessToken: "a", RefreshToken: "next", Lifetime: time.Hour}, nil
	}}, nil
}

// Background refreshes take turns. A run that needs its token goes before them, also before its own, and its wait
// counts toward no timeout.
func TestLoginsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const accounts, needed = 3000, 200
		e, caches := &slowEndpoint{worker: make(chan struct{}, 1)}, make([]*Cache, accounts)
		for i := range caches {
			caches[i] = NewCache(t.Context(), statetest.Run(t, state.EmptyStore{}), cluster.Claim{Held: t.Context()})
			defer caches[i].Close()
			caches[i].KeepFresh(e, e.prepareLogin)
		}
		time.Sleep(maxFirstCheckSpread + minAheadDelay)
		var runs sync.WaitGroup
		began := time.Now()
		for _, c := range caches[accounts-needed:] {
			runs.Go(func() {
				ctx := limit.WithTimeout(t.Context(), 10*time.Second, errors.New("late"))
				defer ctx.Cancel()
				l, _ := e.prepareLogin()
				if _, err := c.Obtain(ctx, l); err != nil || time.Since(began) > 30*time.Second {
					t.Errorf("want a token before the background refreshes, got %v after %s", err, time.Since(began))
				}
			})
		}
		runs.Wait()
		time.Sleep(10 * time.Minute)
		if e.served.Load() != accounts || e.most.Load() > 120 {
			t.Errorf("want %d requests, at most 120 at a time, got %d and %d", accounts, e.served.Load(), e.most.Load())
		}
	})
}

// A refresh outlives its caller, but its wait for the CPU before it connects still doesn't count toward the caller's
// timeout.
func TestARefreshPausesItsCallersTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewCache(t.Context(), statetest.Run(t, state.EmptyStore{}), cluster.Claim{Held: t.Context()})
		defer c.Close()
		ctx := limit.WithTimeout(t.Context(), time.Second, errors.New("late"))
		defer ctx.Cancel()
		_, err := c.Obtain(ctx, Login{Secret: "s", RefreshToken: "r", Request: func(ctx context.Context, _ string) (Grant, error) {
			defer limit.Pause(ctx)()
			time.Sleep(10 * time.Second)
			return Grant{AccessToken: "a", Lifetime: time.Hour}, context.Cause(ctx)
		}})
		if err != nil {
			t.Errorf("want a token after the wait, got %v", err)
		}
	})
}

// An overloaded node makes one first login a second for its runs, and one in the background. A run that has logged in
// before doesn't wait.
func TestOverloadHoldsFirstLoginsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const accounts, seconds = 500, 90
		var isOverloaded atomic.Bool
		var late uint64
		ctx := limit.NewCPU(func() uint64 {
			if isOverloaded.Load() {
				late += 100
			}
			return late
		}).Bind(t.Context())
		e, running := &slowEndpoint{worker: make(chan struct{}, 1)}, NewCache(ctx, statetest.Run(t, state.EmptyStore{}), cluster.Claim{Held: ctx})
		defer running.Close()
		l, _ := e.prepareLogin()
		_, _ = running.Obtain(ctx, l)
		isOverloaded.Store(true)
		if time.Sleep(time.Second); !limit.FindCPU(ctx).IsOverloaded() { // of simultaneous callers, only one takes the first reading
			t.Fatal("want an overload")
		}
		for i := range 2 * accounts {
			c := NewCache(ctx, statetest.Run(t, state.EmptyStore{}), cluster.Claim{Held: ctx})
			defer c.Close()
			if i < accounts {
				c.KeepFresh(e, e.prepareLogin)
			} else {
				go func() { _, _ = c.Obtain(ctx, l) }()
			}
		}
		if time.Sleep(seconds * time.Second); e.served.Load() <= seconds || e.served.Load() > 2*seconds+1 {
			t.Errorf("want about %d logins under overload, got %d", 2*seconds, e.served.Load())
		}
		began, second := time.Now(), l
		second.Secret = "another"
		if _, err := running.Obtain(ctx, second); err != nil || time.Since(began) > time.Second {
			t.Errorf("want a later login at once, got %v after %s", err, time.Since(began))
		}
		isOverloaded.Store(false)
		if time.Sleep(10 * time.Minute); e.served.Load() != 2*accounts+2 {
			t.Errorf("want all %d logins after the overload, got %d", 2*accounts+2, e.served.Load())
		}
	})
}
