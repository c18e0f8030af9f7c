package sink

import (
	"errors"
	"fmt"
	"time"
	"unsafe"

	"github.com/drm-cluster/drm/internal/base/footprint"
)

var (
	errOverBudget = fmt.Errorf("%w; this node's buffers have used up their memory, and this is one of the largest; %s", ErrFull, memoryRemedy)
	errNoRoom     = errors.New("this node's memory is used up by other feeds that wait for their sinks, which may include this one; " + memoryRemedy)
)

const memoryRemedy = "repair the sink, or raise the node's memory limit and any GOMEMLIMIT"

const (
	// copies is how often a message counts. The sink encodes a copy, and all feeds do so together when a sink recovers.
	copies = 2
	// deliveryCost is the stack and the state of a delivery that keeps retrying, which outweigh a small message. A feed
	// that drops messages can't save that, because it has a gap to deliver.
	deliveryCost = 24 << 10
)

// measureCost returns the memory that a queued item keeps alive. Its element counts twice, because the queue grows by
// doubling. An eighth is added to its own bytes, because the allocator rounds sizes up.
func (b *Buffer) measureCost(item *Item) int64 {
	own := cap(item.Data) + len(item.ID) + len(item.Subject)
	return int64(2*int(unsafe.Sizeof(element{})) + own + own/8 + b.owner.Overhead())
}

// findCharge returns what the Buffer would hold with count messages of the given total cost, and with unqueued bytes
// beside them. The sink copies only one batch.
func (b *Buffer) findCharge(count int32, cost, unqueued int64) int64 {
	encoded := cost
	if batch := int64(b.Sink.spec.Batch.Max); int64(count) > batch {
		encoded = cost * batch / int64(count)
	}
	if count > 0 && b.isSinkBlocked() && b.mayWait() {
		cost += deliveryCost
	}
	return cost + encoded + copies*unqueued + b.suspectsCost
}

// updateCharge tells the budget of the Buffer's usage. The caller holds b.mu.
func (b *Buffer) updateCharge() {
	b.holding.Set(b.findCharge(b.heldCount, b.heldCost, b.unqueued.Load()))
}

// fitsBudget reports whether the Buffer may have the given charge. The caller holds b.mu.
func (b *Buffer) fitsBudget(charge int64) bool { return b.holding.Fits(charge, b.judgeSink) }

// growQueue is fitsBudget for a further message. A feed that can't wait may also have the overdraft for a second one,
// which it would otherwise drop just because its sink has not answered the first yet. The caller holds b.mu.
func (b *Buffer) growQueue(charge int64) bool {
	if b.fitsBudget(charge) {
		b.holding.Repay()
		return true
	}
	return !b.mayWait() && b.heldCount == 1 && !b.isSinkBlocked() && b.holding.Overdraw(charge, b.freedAt) == nil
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
	if d.places == nil {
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
