package sink

import (
	"context"
	"slices"
	"time"

	"github.com/drm-cluster/drm/metrics"
)

// usage is how much of its room a Buffer uses. It is guarded by Buffer.mu.
type usage struct {
	heldBytes  int64         // total size of the messages in heldCount
	heldCount  int32         // messages queued or being sent, excluding gaps
	full       bool          // a message did not fit, and usage has stayed above half since
	overBudget bool          // the last message that did not fit was within the spec's limits
	roomFreed  chan struct{} // closed when room is freed; nil if no Push is blocked
	blockedAt  *time.Time    // when a Push last waited for room, or nil

	// See budget.go.
	heldCost, suspectsCost int64     // the memory of the messages in heldCount, and of those that the sink has rejected
	charge                 int64     // what the Buffer takes from the budget
	freedAt                time.Time // when the sink last finished a batch, or zero
}

// Push queues an item. If the buffer is full, Push applies buffer.on_full, and may block. Once ctx, the run's context,
// has ended, the item is queued even beyond the limits, because few more can follow.
//
// Push returns an error if the item was not queued: ErrFull, or an error that the Buffer is closed.
func (b *Buffer[T]) Push(ctx context.Context, item T) error {
	e := element[T]{item: item, at: time.Now()}
	for {
		room, err := b.tryPush(ctx, &e)
		if room == nil {
			return err
		}
		select {
		case <-room:
		case <-time.After(budgetCheckInterval):
		case <-ctx.Done():
		}
		b.mu.Lock()
		b.blockedAt = new(time.Now())
		b.mu.Unlock()
	}
}

// Waited returns the last time that Push had to wait for room, or the zero time if it never had to.
func (b *Buffer[T]) Waited() time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.blockedAt == nil {
		return time.Time{}
	}
	return *b.blockedAt
}

// Len returns the number of messages that are queued or being sent.
func (b *Buffer[T]) Len() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return int(b.heldCount)
}

// tryPush queues e or drops a message according to buffer.on_full. If the caller must block instead, tryPush returns a
// channel that is closed when room is freed.
func (b *Buffer[T]) tryPush(ctx context.Context, e *element[T]) (room chan struct{}, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	size, cost := b.measureItem(e)
	for before := b.charge; !b.closed && !b.hasRoom(size, cost, before) && ctx.Err() == nil; {
		b.overBudget = b.fitsSpec(size)
		b.setFlag(&b.full, true)
		switch {
		case b.spec.OnFull == FullBlock:
			if b.roomFreed == nil {
				b.roomFreed = make(chan struct{})
			}
			return b.roomFreed, nil
		case b.spec.OnFull == FullDropOldest && b.dropOldest():
		default:
			b.dropNewest(e)
			return nil, ErrFull
		}
	}
	if b.closed {
		b.owner.Dropped(metrics.DropStopped, 1)
		return nil, errClosed
	}
	b.addItem(size, cost)
	b.setFlag(&b.full, b.full && (!b.overBudget || b.isOverHalfFull())) // other buffers may have freed memory
	if b.maySendLone() && b.sendLone(e) {
		return nil, nil
	}
	b.enqueue(e)
	if b.spec != nil {
		b.startDelivery()
	}
	return nil, nil
}

// measureItem returns the size and the cost of the item of e. Owner.Size would make e escape to the heap, so it gets a
// copy in the queue's next slot. The caller holds b.mu.
func (b *Buffer[T]) measureItem(e *element[T]) (size, cost int64) {
	b.queue = slices.Grow(b.queue, 1)
	spare := &b.queue[:len(b.queue)+1][len(b.queue)]
	spare.item = e.item
	size, cost = int64(b.owner.Size(&spare.item)), b.measureCost(&spare.item)
	*spare = element[T]{}
	return size, cost
}

// hasRoom reports whether a message of the given size and cost fits. An empty buffer accepts any, because an oversized
// message would otherwise block forever. The buffer may keep the charge that it had before the message came, so that
// drop_oldest drops no more than the message needs.
func (b *Buffer[T]) hasRoom(size, cost, chargeBefore int64) bool {
	if b.spec == nil || b.heldCount == 0 {
		return true
	}
	charge := b.findCharge(b.heldCount+1, b.heldCost+cost)
	return b.fitsSpec(size) && (charge <= chargeBefore || b.fitsBudget(charge))
}

// fitsSpec reports whether the spec's limits admit another message of the given size.
func (b *Buffer[T]) fitsSpec(size int64) bool {
	return b.spec.admits(int(b.heldCount)+1, b.heldBytes+size)
}

// isOverHalfFull reports whether twice the buffer's messages would exceed a limit of the spec, or the budget.
func (b *Buffer[T]) isOverHalfFull() bool {
	return b.spec != nil && (!b.spec.admits(2*int(b.heldCount), 2*b.heldBytes) || !b.fitsBudget(2*b.charge))
}

// dropItem counts e as dropped because the buffer is full, and returns the gap that replaces it.
func (b *Buffer[T]) dropItem(e *element[T]) *gap {
	if b.overBudget {
		b.owner.DroppedOverBudget(errOverBudget)
	} else {
		b.owner.Dropped(metrics.DropBufferFull, 1)
	}
	return &gap{From: b.findStart(e), To: e.at, dropped: 1, seqCount: 1}
}

// dropNewest queues a gap in place of e. It passes on a copy, so that e does not escape to the heap.
func (b *Buffer[T]) dropNewest(e *element[T]) { b.enqueueGap(b.dropItem(new(*e))) }

// dropOldest replaces the oldest queued item and the gaps before it with a single gap. It returns false if no item is
// queued.
func (b *Buffer[T]) dropOldest() bool {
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
func (b *Buffer[T]) releaseBatch(batch []element[T]) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range batch {
		if e := &batch[i]; e.gap == nil {
			b.subtractItem(&e.item)
		}
	}
	clear(batch) // release the data to the garbage collector
	b.freedAt = time.Now()
	b.announceRoom()
}

// addItem adds an item to the buffer's usage. The caller holds b.mu.
func (b *Buffer[T]) addItem(size, cost int64) {
	b.heldCount, b.heldBytes, b.heldCost = b.heldCount+1, b.heldBytes+size, b.heldCost+cost
	b.updateCharge()
}

// subtractItem removes an item from the buffer's usage. The caller holds b.mu, and must then update the charge.
func (b *Buffer[T]) subtractItem(item *T) {
	b.heldCount--
	b.heldBytes -= int64(b.owner.Size(item))
	b.heldCost -= b.measureCost(item)
}

// announceRoom passes the room that was freed on to the budget, the condition and Push. The caller holds b.mu.
func (b *Buffer[T]) announceRoom() {
	b.updateCharge()
	b.setFlag(&b.full, b.full && b.isOverHalfFull())
	wakeWaiters(&b.roomFreed)
}
