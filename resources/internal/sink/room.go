package sink

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/internal/base/footprint"
)

var errOverSpec = errors.New("the sink is too slow, and the buffer is full; repair the sink, or remove buffer.max_bytes and buffer.max_messages")

// usage is how much of its room a Buffer uses. It is guarded by Buffer.mu.
type usage struct {
	heldBytes  int64         // total size of the messages in heldCount
	heldCount  int32         // messages queued or being sent, excluding gaps
	full       bool          // a message did not fit, and usage has stayed above half since
	overBudget bool          // the last message that did not fit was within the spec's limits
	waiters    int8          // the goroutines in awaitFreed
	roomFreed  chan struct{} // closed when room is freed; nil if nothing waits
	blockedAt  *time.Time    // when the source last waited for room, or nil

	// See budget.go.
	heldCost, suspectsCost int64             // the memory of the messages in heldCount, and of those that the sink has rejected
	unqueued               atomic.Int64      // what the source is reading or has not pushed yet; see reading.go
	holding                footprint.Holding // has the sum of the three
	freedAt                time.Time         // when the sink last finished a batch, or zero
}

// Push queues an item. If the buffer is full, Push applies buffer.on_full, and may block. Once ctx, the run's context,
// has ended, the item is queued even beyond the limits, because few more can follow.
//
// Push returns an error if the item was not queued: ErrFull, or an error that the Buffer is closed.
func (b *Buffer) Push(ctx context.Context, item Item) error {
	e := &element{item: item, at: time.Now()}
	b.mu.Lock()
	defer b.mu.Unlock()
	size, cost := int64(len(item.Data)), b.measureCost(&e.item)
	for before := b.holding.Charge(); !b.closed && !b.hasRoom(size, cost, before) && ctx.Err() == nil; {
		b.overBudget = b.heldCount == 0 || b.fitsSpec(size)
		b.setFlag(&b.full, true)
		switch {
		case b.spec.OnFull == FullBlock:
			b.awaitFreed(ctx, nil)
			before = b.holding.Charge()
		case b.spec.OnFull == FullDropOldest && b.dropOldest():
		default:
			b.enqueueGap(b.dropItem(e))
			if !b.delivering { // an empty buffer has none for the gap
				b.startDelivery()
			}
			return ErrFull
		}
	}
	if b.closed {
		b.owner.Discarded(1)
		return errClosed
	}
	if unqueued := b.unqueued.Load(); unqueued > 0 {
		b.unqueued.Store(max(unqueued-cost, 0))
	}
	b.addItem(&e.item)
	b.setFlag(&b.full, b.full && (!b.overBudget || b.isOverHalfFull())) // other buffers may have freed memory
	if b.maySendLone() && b.sendLone(e) {
		return nil
	}
	b.enqueue(e)
	if b.spec != nil {
		b.startDelivery()
	}
	return nil
}

// Waited returns the last time that the source had to wait for room, or the zero time if it never had to.
func (b *Buffer) Waited() time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.blockedAt == nil {
		return time.Time{}
	}
	return *b.blockedAt
}

// Len returns the number of messages that are queued or being sent.
func (b *Buffer) Len() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return int(b.heldCount)
}

// hasRoom reports whether a message with size bytes of data and cost bytes of memory fits the spec's limits and the
// node's memory. The spec's limits admit any message to an empty buffer, or an oversized one would block forever. A source
// that waits has asked for the memory before it read that message; another one may get it from the overdraft.
//
// chargeBefore is what the buffer held when the message came. It may hold that much again even if the budget is exceeded,
// so that drop_oldest drops no more than the message needs.
func (b *Buffer) hasRoom(size, cost, chargeBefore int64) bool {
	if b.spec == nil || b.heldCount == 0 && b.spec.OnFull == FullBlock {
		return true
	}
	charge := b.findCharge(b.heldCount+1, b.heldCost+cost, max(b.unqueued.Load()-cost, 0))
	if b.heldCount == 0 {
		return charge <= chargeBefore || b.fitsBudget(charge) || b.holding.Overdraw(charge, b.freedAt) == nil
	}
	return b.fitsSpec(size) && (charge <= chargeBefore || b.growQueue(charge))
}

// fitsSpec reports whether the spec's limits admit another message of the given size.
func (b *Buffer) fitsSpec(size int64) bool {
	return b.spec.admits(int(b.heldCount)+1, b.heldBytes+size)
}

// isOverHalfFull reports whether twice the buffer's messages would exceed a limit of the spec, or the budget.
func (b *Buffer) isOverHalfFull() bool {
	return b.spec != nil && (!b.spec.admits(2*int(b.heldCount), 2*b.heldBytes) || !b.fitsBudget(2*b.holding.Charge()))
}

// dropItem counts e as dropped because the buffer is full, and returns the gap that replaces it.
func (b *Buffer) dropItem(e *element) *gap {
	cause := errOverSpec
	if b.overBudget {
		cause = b.explainShortage()
	}
	b.owner.Overflowed(cause)
	return &gap{From: e.findStart(), To: e.at, dropped: 1, seqCount: 1}
}

// dropOldest replaces the oldest queued item and the gaps before it with a single gap. It returns false if no item is
// queued.
func (b *Buffer) dropOldest() bool {
	var merged *gap
	for i := range b.queue {
		e := &b.queue[i]
		g, found := e.gap, e.gap == nil
		if found {
			g = b.dropItem(e)
			b.subtractItem(&e.item)
			b.updateCharge()
		}
		if merged != nil {
			merged.merge(g)
			g = merged
		}
		if merged = g; found {
			clear(b.queue[:i+1]) // release the data to the garbage collector
			b.queue[i].gap = g
			b.queue = b.queue[i:]
			return true
		}
	}
	return false
}

// releaseBatch frees the room of a batch that was sent.
func (b *Buffer) releaseBatch(batch []element) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range batch {
		if e := &batch[i]; e.gap == nil {
			b.subtractItem(&e.item)
		}
	}
	clear(batch) // release the data to the garbage collector
	b.releaseSent()
}

// releaseSent records that the sink has finished messages, and frees their room. The caller holds b.mu.
func (b *Buffer) releaseSent() {
	if b.freedAt = time.Now(); !b.isSinkFailing() {
		b.holding.RecordAccepted()
	}
	b.announceRoom()
}

// addItem adds an item to the buffer's usage. The caller holds b.mu.
func (b *Buffer) addItem(item *Item) {
	b.heldCount, b.heldBytes, b.heldCost = b.heldCount+1, b.heldBytes+int64(len(item.Data)), b.heldCost+b.measureCost(item)
	b.updateCharge()
}

// subtractItem removes an item from the buffer's usage. The caller holds b.mu, and must then update the charge.
func (b *Buffer) subtractItem(item *Item) {
	b.heldCount--
	b.heldBytes -= int64(len(item.Data))
	b.heldCost -= b.measureCost(item)
}

// announceRoom passes the room that was freed on to the budget, the condition and the source. The caller holds b.mu.
func (b *Buffer) announceRoom() {
	b.updateCharge()
	b.setFlag(&b.full, b.full && b.isOverHalfFull())
	wakeWaiters(&b.roomFreed)
}
