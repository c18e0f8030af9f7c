// Package fence tells a run whether it may still act, by the clock and not only by its context.
package fence

import (
	"cmp"
	"context"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
)

// Cause returns why work under ctx must stop, or nil if it may continue. Unlike context.Cause, it also checks the trust
// deadline against the clock: after the process was suspended, the deadline may have passed before ctx is canceled.
// Call it immediately before each write to an external system.
func Cause(ctx context.Context) error {
	if right := cluster.HeldContext(ctx); right != nil && right.Err() == nil && !Ended(ctx) {
		return nil // right.Err has checked the clock
	}
	if err := ctx.Err(); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return cluster.Fence(ctx)
}

// Ended reports whether ctx.Done is closed. Unlike Cause, it does not check the clock.
func Ended(ctx context.Context) bool { return times.IsClosed(ctx.Done()) }

// Wait sleeps for d. If ctx ends first, Wait returns the cause.
func Wait(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return Cause(ctx)
	case <-timer.C:
		return nil
	}
}

// WithCancel is like context.WithCancel, but the Err method of the result also calls ctx.Err, which may check the
// trust deadline against the clock. An ordinary derived context only sees that its parent was canceled.
func WithCancel(ctx context.Context) (context.Context, context.CancelFunc) {
	limited, cancel := context.WithCancel(ctx)
	return &parentCheckingContext{limited, ctx}, cancel
}

// parentCheckingContext is a derived context whose Err method consults its parent first.
type parentCheckingContext struct {
	context.Context
	parent context.Context
}

// Err implements context.Context.
func (c *parentCheckingContext) Err() error { return cmp.Or(c.parent.Err(), c.Context.Err()) }

// PreferCause returns the reason why work under ctx must stop, or err if it may continue. Like Cause, it notices a
// lost claim even if ctx has not ended. Clients report only "context canceled" or "deadline exceeded", while the cause
// names the timeout or the lost claim.
func PreferCause(ctx context.Context, err error) error { return cmp.Or(Cause(ctx), err) }

// PreferCauseIfEnded is like PreferCause, but returns err as long as ctx has not ended.
func PreferCauseIfEnded(ctx context.Context, err error) error {
	if ctx.Err() == nil {
		return err
	}
	return PreferCause(ctx, err)
}
