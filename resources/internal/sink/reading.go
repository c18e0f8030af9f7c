package sink

import (
	"context"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/internal/base/footprint"
)

// A feed asks for memory before it reads or requests a message, because one that it has read can only be kept or lost:
//
//	TryRoom, or else AwaitRoom ─▶ read, and ask again as the message grows ─▶ Hold: its size ─▶ Push ─▶ Hold(0)
//
// Until Push takes them over, these bytes are unqueued. They count like the queue.

// budgetCheckInterval is how often a waiting source checks whether other buffers have freed memory.
const budgetCheckInterval = time.Second

// TryRoom reports whether the feed may hold size bytes that are not queued, and counts them if so. If the memory comes
// from the overdraft, the feed gets limit bytes, the most that the message can have, so that it can finish what it begins.
//
// A feed whose buffer.on_full drops messages always may. A small message is not counted until memory is short.
func (b *Buffer) TryRoom(size, limit int) bool {
	if !b.mayWait() || int64(size) <= b.unqueued.Load() || size < footprint.LargeMessage && !b.IsShort() {
		return true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.reserve(size, limit) == nil
}

// IsShort reports whether the node's memory for buffers is short.
func (b *Buffer) IsShort() bool { return b.holding.Budget.IsShort() }

// AwaitRoom waits for the memory that TryRoom has refused, or returns the cause of ctx.
func (b *Buffer) AwaitRoom(ctx context.Context, size, limit int) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	for {
		refusal := b.reserve(size, limit)
		switch {
		case refusal == nil:
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		}
		footprint.RunOnTemporaryStack(func() { // thousands may wait, and a report would quadruple their stacks
			if refusal.IsBlocked { // a feed that only waits for its turn blames nobody
				b.overBudget = true
				b.setFlag(&b.full, true)
			}
			b.owner.Stalled()
		})
		b.awaitFreed(ctx, refusal.Freed)
	}
}

// Hold records that the feed holds size bytes that are not queued. It doesn't wait.
func (b *Buffer) Hold(size int) {
	if !b.mayWait() || size < footprint.LargeMessage && b.unqueued.Load() == 0 {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.closed {
		b.setUnqueued(size)
	}
}

// mayWait reports whether the source waits while there is no room.
func (b *Buffer) mayWait() bool { return b.spec == nil || b.spec.OnFull == FullBlock }

// reserve makes one attempt to get memory. The caller holds b.mu, as for the methods below.
func (b *Buffer) reserve(size, limit int) *footprint.Refusal {
	limit = max(size, limit)
	charge, isFirst := b.findCharge(b.heldCount, b.heldCost, int64(size)), b.heldCount == 0 || b.spec == nil
	switch {
	case b.closed: // nothing that is read will be kept
		return nil
	case isFirst && b.holding.FitsFirst(charge), !isFirst && b.growQueue(charge):
		b.setUnqueued(size)
		return nil
	case !isFirst:
		wakeWaiters(&b.batchReady) // ends a linger
		return &footprint.Refusal{IsBlocked: b.isSinkBlocked()}
	}
	refusal := b.holding.Overdraw(b.findCharge(b.heldCount, b.heldCost, int64(limit)), b.freedAt)
	if refusal == nil {
		b.setUnqueued(limit)
	}
	return refusal
}

func (b *Buffer) setUnqueued(size int) {
	b.unqueued.Store(int64(size))
	b.updateCharge()
	b.setFlag(&b.full, b.full && b.heldCount > 0)
}

// awaitFreed waits until this buffer or the overdraft has freed memory, or other buffers may have. It releases b.mu
// meanwhile.
func (b *Buffer) awaitFreed(ctx context.Context, overdraftFreed <-chan struct{}) {
	if b.roomFreed == nil {
		b.roomFreed = make(chan struct{})
	}
	roomFreed := b.roomFreed
	b.waiters++
	b.mu.Unlock()
	select {
	case <-roomFreed:
	case <-overdraftFreed:
	case <-time.After(budgetCheckInterval):
	case <-ctx.Done():
	}
	b.mu.Lock()
	b.waiters--
	b.blockedAt = new(time.Now())
}

// isSourceWaiting reports whether the source is not being read, because its feed waits for room or for the sink.
func (b *Buffer) isSourceWaiting() bool { return b.waiters > 0 || b.flushed != nil }

// explainShortage returns why the feed gets no more memory.
func (b *Buffer) explainShortage() error {
	if b.heldCount == 0 {
		return errNoRoom
	}
	return errOverBudget
}

// addShortage adds to the error of a sink that its feed waits for memory, if it does.
func (b *Buffer) addShortage(sinkErr error) error {
	if !b.full || !b.overBudget || !b.mayWait() {
		return sinkErr
	}
	return fmt.Errorf("%w; the feed reads no more, because this node's buffers have used up their memory", sinkErr)
}
