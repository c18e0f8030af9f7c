package stall

import (
	"sync/atomic"

	"github.com/drm-cluster/drm/internal/base/times"
)

// Guard has what one run and its node tell each other while it runs and as it stops. The zero value permits every move.
type Guard struct {
	// The node sets these fields before the run starts.
	Retried bool            // an operator's retry has caused the run
	Leaving <-chan struct{} // closed when the node begins to leave

	judge    atomic.Pointer[func() Verdict]
	stop     atomic.Pointer[Stop]
	leftover atomic.Pointer[Leftover]
	health   atomic.Pointer[Health]
	lost     atomic.Int64 // see AddLost
}

// IsRetry reports whether an operator's retry has caused the run, which then should not rely on what the failing run has
// cached. g may be nil.
func (g *Guard) IsRetry() bool { return g != nil && g.Retried }

// IsLeaving reports whether the node has begun to leave, which may be long before it stops the run. g may be nil.
func (g *Guard) IsLeaving() bool { return g != nil && times.IsClosed(g.Leaving) }
