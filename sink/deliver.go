package sink

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/drm-cluster/drm/resources"
)

// deliver hands everything to the sink, in order, and ends when nothing is left or ctx ends.
func (b *Buffer[T]) deliver(ctx context.Context) {
	var made []Message
	for batch := b.next(ctx, nil); len(batch) > 0; batch = b.next(ctx, batch) {
		made = b.messages(slices.Grow(made[:0], len(batch)), batch)
		if err := b.send(ctx, made); err != nil {
			b.abandon(batch)
			return
		}
		clear(made)
		b.owner.Sent(b.seq)
	}
}

// send hands messages to the sink. It is no error when the sink gives up on some of them: it has counted them.
func (b *Buffer[T]) send(ctx context.Context, made []Message) error {
	if len(made) == 0 {
		return resources.Cause(ctx)
	}
	err := b.Sink.Send(ctx, made)
	refused := (*RefusedError)(nil)
	if err != nil && !errors.As(err, &refused) {
		return err
	}
	if refused != nil {
		for _, m := range *refused.lost {
			b.reportLost(m.Seq, m.Seq)
		}
	}
	b.judgeSink(len(made), refused)
	return nil
}

// messages appends what the sink is to get of a batch, numbered.
func (b *Buffer[T]) messages(made []Message, batch []element[T]) []Message {
	origin := b.owner.Origin()
	id := append(strconv.AppendInt(make([]byte, 0, 48), origin.Epoch, 10), '-')
	var m Message // it escapes, so it is declared once
	for i := range batch {
		e := &batch[i]
		m = origin
		if e.gap != nil {
			b.reportLost(b.seq+1, b.seq+e.gap.numbers)
			b.seq += e.gap.numbers
			if g := e.gap.told(); b.owner.Missed(g) {
				tell(&m, g, b.seq)
				made = append(made, m)
			}
			continue
		}
		m.Time = e.at
		if b.owner.Fill(&m, &e.item) {
			b.seq++
			m.Seq = b.seq
			if m.ID == "" {
				m.ID = string(strconv.AppendUint(id, m.Seq, 10))
			}
			made = append(made, m)
		}
	}
	return made
}

// Pass hands a gap (if not nil) and items to the sink, and returns when the sink has them or the run is over. It is for
// resources that can read again what the sink has not taken, and so need no buffer: they use neither Push nor Note.
func (b *Buffer[T]) Pass(ctx context.Context, g *resources.Gap, items []T) error {
	batch := make([]element[T], 0, len(items)+1)
	if g != nil {
		batch = append(batch, element[T]{gap: &gap{Gap: *g, numbers: 1}})
	}
	now := time.Now()
	for _, item := range items {
		batch = append(batch, element[T]{item: item, at: now})
	}
	return b.send(ctx, b.messages(make([]Message, 0, len(batch)), batch))
}

// next frees the room of what was delivered, waits for batch.linger if the sink takes batches, and returns what is
// there by then. An empty answer means that nothing is left.
func (b *Buffer[T]) next(ctx context.Context, delivered []element[T]) []element[T] {
	if waiting, enough := b.release(delivered); enough != nil {
		b.Sink.Linger(ctx, waiting, enough)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.enough = nil
	n := min(len(b.waiting), b.Sink.of.Batch.Max) // one batch at a time, so that the owner learns of each when the sink has it
	batch := b.waiting[:n:n]
	b.waiting = b.waiting[n:]
	if n == 0 {
		b.waiting, b.cut = nil, nil
	}
	return batch
}

// release frees the room of what was delivered. It returns how many items wait, and a channel that is closed when there
// are enough for a batch, or little room is left; nil: don't wait for more.
func (b *Buffer[T]) release(delivered []element[T]) (waiting int, enough <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range delivered {
		if e := &delivered[i]; e.gap == nil {
			b.held--
			b.bytes -= int64(b.owner.Size(&e.item))
		}
	}
	clear(delivered) // let go of the data
	b.setFull(b.full && b.crowded())
	b.wake()
	if b.Sink.of.Batch.Linger > 0 && !b.crowded() && !b.closed {
		b.enough = make(chan struct{})
	}
	return len(b.waiting), b.enough
}

// hurry ends the wait for a full batch.
func (b *Buffer[T]) hurry() {
	if b.enough != nil {
		close(b.enough)
		b.enough = nil
	}
}

// wake lets every push that waits for room try again.
func (b *Buffer[T]) wake() {
	if b.room != nil {
		close(b.room)
		b.room = nil
	}
}

// abandon drops a batch and everything after it: the claim is lost, or the time to deliver is over.
func (b *Buffer[T]) abandon(batch []element[T]) {
	since := batch[0].since()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lost = &since
	b.owner.Dropped(resources.DropStopped, int(b.held))
	b.waiting, b.held, b.bytes, b.cut, b.closed = nil, 0, 0, nil, true
	b.wake()
}
