package sink

import (
	"context"
	"errors"
	"time"
)

var errOverSpec = errors.New("the sink is too slow, and the buffer is full; repair the sink, or remove buffer.max_bytes and buffer.max_messages")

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
func (b *Buffer) Push(ctx context.Context, item Item) error {
	e := element{item: item, at: time.Now()}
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

// tryPush queues e or drops a message according to buffer.on_full. If the caller must block instead, tryPush returns a
// channel that is closed when room is freed.
func (b *Buffer) tryPush(ctx context.Context, e *element) (room chan struct{}, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	size, cost := int64(len(e.item.Data)), b.measureCost(&e.item)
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
			b.enqueueGap(b.dropItem(e))
			return nil, ErrFull
		}
	}
	if b.closed {
		b.owner.Discarded(1)
		return nil, errClosed
	}
	b.addItem(&e.item)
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

// hasRoom reports whether a message with size bytes of data and cost bytes of memory fits the spec's limits and the
// node's memory budget. An empty buffer accepts any, because an oversized message would otherwise block forever.
// chargeBefore is what the buffer took from the budget when the message came. It may take that much again even if the
// budget is exceeded, so that drop_oldest drops no more than the message needs.
func (b *Buffer) hasRoom(size, cost, chargeBefore int64) bool {
	if b.spec == nil || b.heldCount == 0 {
		return true
	}
	charge := b.findCharge(b.heldCount+1, b.heldCost+cost)
	return b.fitsSpec(size) && (charge <= chargeBefore || b.fitsBudget(charge))
}

// fitsSpec reports whether the spec's limits admit another message of the given size.
func (b *Buffer) fitsSpec(size int64) bool {
	return b.spec.admits(int(b.heldCount)+1, b.heldBytes+size)
}

// isOverHalfFull reports whether twice the buffer's messages would exceed a limit of the spec, or the budget.
func (b *Buffer) isOverHalfFull() bool {
	return b.spec != nil && (!b.spec.admits(2*int(b.heldCount), 2*b.heldBytes) || !b.fitsBudget(2*b.charge))
}

// dropItem counts e as dropped because the buffer is full, and returns the gap that replaces it.
func (b *Buffer) dropItem(e *element) *gap {
	cause := errOverSpec
	if b.overBudget {
		cause = errOverBudget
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
	b.freedAt = time.Now()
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

// announceRoom passes the room that was freed on to the budget, the condition and Push. The caller holds b.mu.
func (b *Buffer) announceRoom() {
	b.updateCharge()
	b.setFlag(&b.full, b.full && b.isOverHalfFull())
	wakeWaiters(&b.roomFreed)
}
