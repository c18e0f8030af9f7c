package resources

import (
	"cmp"
	"context"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/footprint"
	"github.com/drm-cluster/drm/internal/times"
)

// Cause tells why nothing may be done under ctx any more; nil: it may. Other than context.Cause, it looks at the clock:
// after a pause of the process, all may be over before anybody was told. Call it right before each write to somebody
// else.
func Cause(ctx context.Context) error {
	if right := cluster.RightOf(ctx); right != nil && right.Err() == nil && !Ended(ctx) {
		return nil // the clock that ctx goes by was asked
	}
	if err := ctx.Err(); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return cluster.Fence(ctx)
}

// Ended tells whether ctx was ended. It asks no clock: that is for Cause.
func Ended(ctx context.Context) bool { return times.IsClosed(ctx.Done()) }

// Wait returns after d, or with the cause when ctx ends first.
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

// WithTimeout does as context.WithTimeoutCause, but its Err still asks ctx, which may look at a clock. A context
// derived in the usual way only knows what ctx has told it.
func WithTimeout(ctx context.Context, d time.Duration, cause error) (context.Context, context.CancelFunc) {
	limited, cancel := context.WithTimeoutCause(ctx, d, cause)
	return &parentCheckingContext{limited, ctx}, cancel
}

// WithCancel does as context.WithCancel, with an Err as that of WithTimeout.
func WithCancel(ctx context.Context) (context.Context, context.CancelFunc) {
	limited, cancel := context.WithCancel(ctx)
	return &parentCheckingContext{limited, ctx}, cancel
}

type parentCheckingContext struct {
	context.Context
	parent context.Context
}

// Err implements context.Context.
func (a *parentCheckingContext) Err() error { return cmp.Or(a.parent.Err(), a.Context.Err()) }

// Apart runs f on a goroutine of its own and waits for it. A goroutine keeps the largest stack that it ever needed (the
// runtime halves one only while three quarters of it are unused). So what thousands of idle goroutines rarely do, and
// what needs much stack, is better done on stacks that go away. A panic of f becomes one of the caller, who may be
// guarded against it.
func Apart(f func()) {
	var aside footprint.Aside
	aside.Set(f)
	aside.Call()
}
