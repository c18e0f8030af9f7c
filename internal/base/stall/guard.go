package stall

import (
	"context"
	"sync/atomic"

	"github.com/drm-cluster/drm/internal/base/times"
)

// Guard has what one run and its node tell each other beyond the public cluster.Claim. The zero value permits every
// move.
type Guard struct {
	// The node sets these fields before the run starts.
	IsRetry bool            // an operator's retry has caused the run
	Leaving <-chan struct{} // closed when the node begins to leave

	judge    atomic.Pointer[func() Verdict]
	stop     atomic.Pointer[Stop]
	leftover atomic.Pointer[Leftover]
	health   atomic.Pointer[Health]
	lost     atomic.Int64 // see AddLost
}

// GuardKey is the key under which the contexts of a run have its *Guard.
type GuardKey struct{}

// FindGuard returns the Guard of the run that ctx derives from, or nil. ctx is nil for a Claim without Held.
func FindGuard(ctx context.Context) *Guard {
	if ctx == nil {
		return nil
	}
	g, _ := ctx.Value(GuardKey{}).(*Guard)
	return g
}

// IsRetry reports whether ctx belongs to a run that an operator's retry has caused. Such a run should not rely on what
// the failing run has cached.
func IsRetry(ctx context.Context) bool {
	g := FindGuard(ctx)
	return g != nil && g.IsRetry
}

// IsLeaving reports whether the node of the run of ctx has begun to leave, which may be long before it stops the run.
func IsLeaving(ctx context.Context) bool {
	g := FindGuard(ctx)
	return g != nil && times.IsClosed(g.Leaving)
}
