package sink

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
)

// A slow feed has one message at a time. A goroutine and a system call for each would cost more than reading it. So a
// message that finds its Buffer empty joins the target's writeGroup, and no delivery starts:
//
//	Push ─▶ writeGroup ─▶ accepted ─▶ settled, by the group's goroutine
//	             └──────▶ any other result ─▶ back to the head of the queue ─▶ delivery
//
// Retries, rejections and losses therefore have one implementation. A delivery that starts meanwhile, for a later
// message or for Close, first waits for the lone message, which keeps the order.

// A Buffer below these limits sends no lone messages, because a fast feed could fill it within groupInterval.
const minGroupedMessages, minGroupedBytes = 1000, 1 << 20

// loneMessage is the message that a Buffer has in a writeGroup.
type loneMessage struct {
	groupEntry
	group    *writeGroup
	element  element
	lagTimer *time.Timer
	ended    chan struct{} // closed by finishLone; nil unless a delivery is waiting
}

// maySendLone reports whether a message that is being pushed may be a lone one. The caller holds b.mu.
func (b *Buffer) maySendLone() bool {
	return len(b.queue) == 0 && b.spec != nil && b.spec.admits(minGroupedMessages, minGroupedBytes)
}

// ShareWrite sends the queue as a lone message, if it has just one. It is for a Buffer without limits, which delivers
// nothing before Flush, and whose next message is not due within groupInterval.
func (b *Buffer) ShareWrite() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.queue) == 1 && b.queue[0].gap == nil && !b.closed && b.sendLone(&b.queue[0]) {
		b.queue = nil
	}
}

// findGroup returns the writeGroup for the Buffer's only message, or nil if that needs a delivery. The caller holds b.mu.
func (b *Buffer) findGroup() *writeGroup {
	if b.delivering || b.lone != nil || b.sendErr != nil || b.pastErr != nil || b.heldBytes > maxGroupBytes {
		return nil
	}
	if batch := b.Sink.spec.Batch; batch.Linger > 0 || batch.Max == 1 {
		return nil
	}
	target, shared := b.Sink.target.(groupTarget)
	if !shared || b.owner.MayBlock() {
		return nil
	}
	return target.findGroup()
}

// sendLone passes the item of e to its writeGroup, and returns false if it has none. The caller holds b.mu.
func (b *Buffer) sendLone(e *element) bool {
	group := b.findGroup()
	if group == nil {
		return false
	}
	l := &loneMessage{group: group, element: *e}
	l.ctx, l.target, l.message = b.openSendContext(), b.Sink.target, b.owner.Origin()
	b.fillMessage(&l.message, &l.element)
	l.finish = func(err error) { b.finishLone(l, err) }
	l.lagTimer = limit.AfterFunc(b.held, b.MaxWait(), func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.setFlag(&b.lagging, b.lagging || b.lone == l)
	})
	b.lone = l
	group.add(&l.groupEntry)
	return true
}

// finishLone settles l, or puts it back into the queue if err is not nil. Only the first call for l has an effect.
func (b *Buffer) finishLone(l *loneMessage, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.lone != l {
		return
	}
	b.lone = nil
	l.lagTimer.Stop()
	wakeWaiters(&l.ended)
	if !errors.Is(err, errNotTried) {
		b.Sink.countAttempt([]Message{l.message}, time.Since(l.element.at), err)
	}
	if err != nil {
		b.queue = slices.Insert(b.queue, 0, l.element)
		b.startDelivery()
		return
	}
	b.seq++
	b.subtractItem(&l.element.item)
	b.releaseSent()
	b.setFlag(&b.lagging, b.lagging && b.delivering)
	b.owner.Sent(b.seq)
	if !b.delivering {
		wakeWaiters(&b.flushed)
	}
}

// awaitLone returns when the Buffer has no lone message. If ctx ends first, the message counts as undelivered.
func (b *Buffer) awaitLone(ctx context.Context) {
	b.mu.Lock()
	l := b.lone
	if l == nil {
		b.mu.Unlock()
		return
	}
	ended := make(chan struct{})
	l.ended = ended
	b.mu.Unlock()
	select {
	case <-ended:
	case <-ctx.Done():
		l.group.remove(&l.groupEntry)
		b.finishLone(l, errNotTried)
	}
}
