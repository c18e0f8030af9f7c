package stall

import (
	"sync/atomic"

	"github.com/drm-cluster/drm/internal/base/times"
)

// Hooks has what one run and its node tell each other while it runs and as it stops. The zero value permits every move.
type Hooks struct {
	// The node sets these fields before the run starts.
	Retried bool            // an operator's retry has caused the run
	Leaving <-chan struct{} // closed when the node begins to leave

	judge    atomic.Pointer[func() MoveVerdict]
	stop     atomic.Pointer[Stop]
	leftover atomic.Pointer[Leftover]
	health   atomic.Pointer[Health]
	lost     atomic.Int64 // see AddLost
}

// IsRetry reports whether an operator's retry has caused the run, which then should not rely on what the failing run has
// cached. hooks may be nil.
func (hooks *Hooks) IsRetry() bool { return hooks != nil && hooks.Retried }

// IsLeaving reports whether the node has begun to leave, which may be long before it stops the run. hooks may be nil.
func (hooks *Hooks) IsLeaving() bool { return hooks != nil && times.IsClosed(hooks.Leaving) }
