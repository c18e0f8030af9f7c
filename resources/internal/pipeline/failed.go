package pipeline

import (
	"time"

	"github.com/drm-cluster/drm/metrics"
)

// A failed expression says that a message is bad or that the spec is: a misspelled member fails on every message. As with
// a sink's rejection, only another message can tell which it is. So the failed one is not settled until the rules have
// made an item of a later one, and the source keeps it for the run that has a corrected spec:
//
//	1 fails, 2 is queued            ─▶ 1 is bad, and positions pass it
//	1 fails, 2 is excluded, 3 fails ─▶ positions stay before 1
//
// A message without an item proves nothing. It has not reached transform, and a filter such as
// data.type == 'order' && data.amout > 0 works on every heartbeat.
//
// The gap, the metric and the notice don't wait, because no source is sure to send the message again.

// SetHasPosition says whether the kind stores a position or sends acknowledgements for settled messages. The value
// starts as Config.Replays. While it is true, a file sink syncs each batch to disk before that counts as settled.
func (f *Feed) SetHasPosition(hasPosition bool) { f.hasPosition.Store(hasPosition) }

// holdPosition keeps Settled before a message that is about to be dropped, if the reason is a failed expression.
func (f *Feed) holdPosition(reason string) {
	if reason == metrics.DropExpression && f.config.Replays && f.failedAt.CompareAndSwap(0, f.Position()+1) {
		f.status.setHeld(f.hasPosition.Load())
	}
}

// releasePosition records that the rules have made an item.
func (f *Feed) releasePosition() {
	if f.failedAt.Load() != 0 {
		f.failedAt.Store(0)
		f.status.setHeld(false)
	}
}

// limitToFailure returns the settled position for one that the buffer has reached.
func (f *Feed) limitToFailure(position uint64) uint64 {
	if failedAt := f.failedAt.Load(); failedAt != 0 {
		return min(position, failedAt-1)
	}
	return position
}

// heldRemedy follows the loss in the status while the position is held.
const heldRemedy = "; no position or acknowledgement passes the last of them until a later message works, so correct the spec to get them again"

// setHeld records whether the position is held. The loss stays in the status for that time, because a source may stall.
func (s *status) setHeld(isHeld bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isHeld = isHeld; s.trouble != nil && !isHeld {
		s.trouble.timer.Reset(refreshInterval - time.Since(s.trouble.refreshedAt))
	}
}
