package sink

import (
	"context"
	"slices"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/resources"
)

// usage is how much of its room a Buffer uses. It is guarded by Buffer.mu.
type usage struct {
	heldBytes int64         // total size of the messages in heldCount
	heldCount int32         // messages queued or being sent, excluding gaps
	full      bool          // a message did not fit, and usage has stayed above half since
	roomFreed chan struct{} // closed when room is freed; nil if no Push is blocked
	blockedAt *time.Time    // when a Push last waited for room, or nil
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

// tryPush queues e or drops a message according to buffer.on_full. If the caller must block instead, tryPush returns a
// channel that is closed when room is freed.
func (b *Buffer[T]) tryPush(ctx context.Context, e *element[T]) (room chan struct{}, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	size := b.measureItem(e)
	for !b.closed && !b.hasRoom(size) && ctx.Err() == nil {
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
		b.owner.Dropped(resources.DropStopped, 1)
		return nil, errClosed
	}
	b.heldCount++
	b.heldBytes += size
	if group := b.findGroup(); group != nil {
		b.sendLone(group, e)
		return nil, nil
	}
	b.enqueue(e)
	if b.spec != nil {
		b.startDelivery()
	}
	return nil, nil
}

// measureItem returns the size of the item of e. Owner.Size would make e escape to the heap, so it gets a copy in the
// queue's next slot. The caller holds b.mu.
func (b *Buffer[T]) measureItem(e *element[T]) int64 {
	b.queue = slices.Grow(b.queue, 1)
	spare := &b.queue[:len(b.queue)+1][len(b.queue)]
	spare.item = e.item
	size := b.owner.Size(&spare.item)
	*spare = element[T]{}
	return int64(size)
}

// hasRoom reports whether a message of the given size fits. An empty buffer accepts any size, because an oversized
// message would otherwise block forever.
func (b *Buffer[T]) hasRoom(size int64) bool {
	return b.spec == nil || b.heldCount == 0 || int(b.heldCount) < b.spec.MaxMessages && b.heldBytes+size <= int64(b.spec.MaxBytes)
}

// isOverHalfFull reports whether more than half of the message or byte limit is in use.
func (b *Buffer[T]) isOverHalfFull() bool {
	return b.spec != nil && (2*int(b.heldCount) > b.spec.MaxMessages || 2*b.heldBytes > int64(b.spec.MaxBytes))
}

// dropItem counts e as dropped because the buffer is full, and returns the gap that replaces it.
func (b *Buffer[T]) dropItem(e *element[T]) *gap {
	b.owner.Dropped(resources.DropBufferFull, 1)
	return &gap{Gap: resources.Gap{From: b.findStart(e), To: e.at}, dropped: 1, seqCount: 1}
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
			b.heldCount--
			b.heldBytes -= int64(b.owner.Size(&e.item))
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
	count, size := 0, 0
	for i := range batch {
		if e := &batch[i]; e.gap == nil {
			count, size = count+1, size+b.owner.Size(&e.item)
		}
	}
	clear(batch) // release the data to the garbage collector
	b.freeRoom(count, size)
}

// freeRoom subtracts count messages of the given total size from the buffer's usage. The caller holds b.mu.
func (b *Buffer[T]) freeRoom(count, size int) {
	b.heldCount -= int32(count)
	b.heldBytes -= int64(size)
	b.setFlag(&b.full, b.full && b.isOverHalfFull())
	wakeWaiters(&b.roomFreed)
}

// dropRemaining drops batch and the queue, and marks the Buffer closed. It is called when the claim is lost or
// timeouts.SinkFlush has expired. extra is the number of undelivered messages minus b.heldCount, and since is the start
// of those that are neither in batch nor queued.
func (b *Buffer[T]) dropRemaining(batch []element[T], extra int, since time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, elements := range [][]element[T]{batch, b.queue} {
		for i := range elements { // a gap may begin before the messages that precede it
			since = times.Earlier(since, b.findStart(&elements[i]))
		}
	}
	b.lostSince = &since
	b.owner.Dropped(resources.DropStopped, extra+int(b.heldCount))
	b.heldCount, b.heldBytes, b.closed = 0, 0, true
	b.endDelivery()
	wakeWaiters(&b.roomFreed)
}
