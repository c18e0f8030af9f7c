package sink

import (
	"fmt"
	"time"
	"unsafe"

	"github.com/drm-cluster/drm/internal/base/footprint"
)

// budgetCheckInterval is how often a blocked Push checks whether other buffers have freed memory.
const budgetCheckInterval = time.Second

var errOverBudget = fmt.Errorf("%w; this node's buffers have used up their memory, and this is one of the largest; "+
	"repair the sink, or raise the node's memory limit and any GOMEMLIMIT", ErrFull)

// measureCost returns the memory that a queued item keeps alive. Its element counts twice, because the queue grows by
// doubling. An eighth is added to its own bytes, because the allocator rounds sizes up.
func (b *Buffer) measureCost(item *Item) int64 {
	own := cap(item.Data) + len(item.ID) + len(item.Subject)
	return int64(2*int(unsafe.Sizeof(element{})) + own + own/8 + b.owner.Overhead())
}

// findCharge returns what the Buffer would take from the budget with count messages of the given total cost. One batch
// counts twice, because the sink encodes a copy of it, and all feeds do so together when a sink recovers.
func (b *Buffer) findCharge(count int32, cost int64) int64 {
	encoded := cost
	if batch := int64(b.Sink.spec.Batch.Max); int64(count) > batch {
		encoded = cost * batch / int64(count)
	}
	return cost + encoded + b.suspectsCost
}

// updateCharge tells the budget of the Buffer's usage. A source that can wait has no buffer to limit, and takes no part.
// The caller holds b.mu.
func (b *Buffer) updateCharge() {
	if b.spec != nil {
		charge := b.findCharge(b.heldCount, b.heldCost)
		b.Sink.set.budget.RecordUse(b.charge, charge)
		b.charge = charge
	}
}

// fitsBudget reports whether the Buffer may have the given charge. The caller holds b.mu.
func (b *Buffer) fitsBudget(charge int64) bool {
	budget := b.Sink.set.budget
	return charge == 0 || budget.Covers(charge-b.charge) || charge <= budget.FindShare(b.judgeSink())
}

// judgeSink returns the state of the sink. One that is behind still works while it accepts messages. The caller holds
// b.mu.
func (b *Buffer) judgeSink() footprint.SinkState {
	switch {
	case b.sendErr != nil || b.rejectionErr != nil || b.lagging && time.Since(b.freedAt) > b.MaxWait():
		return footprint.Blocked
	case b.freedAt.IsZero():
		return footprint.Untried
	}
	return footprint.Working
}

// chargeSuspects charges the budget for the rejected messages, which wait outside the buffer's own limits.
func (d *delivery) chargeSuspects() {
	if d.places == nil || d.spec == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.suspectsCost = 0
	for _, messages := range [...][]Message{d.rejected, d.resend} {
		for _, m := range messages {
			d.suspectsCost += int64(cap(m.Data)) + int64(unsafe.Sizeof(m)+unsafe.Sizeof(place{}))
		}
	}
	d.announceRoom()
}

// canAffordSuspects reports whether the rejected messages alone fit the budget. Queued ones don't count, because sending
// them as probes takes no more memory.
func (d *delivery) canAffordSuspects() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.fitsBudget(d.suspectsCost)
}
