package sink

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/resources/internal/fence"
)

// delivery is the state of a Buffer's delivery goroutine.
type delivery struct {
	*Buffer
	suspects // see rejection.go

	batch    []element   // being sent; nil between batches
	messages []Message   // made from batch
	accepted int         // messages that the sink took from the batch during which the run ended
	lagTimer *time.Timer // nil until the first batch
	lagAt    time.Time   // when the last batch will have waited for MaxWait; guarded by Buffer.mu
}

// run sends the queue to the sink, in order, until nothing is left or ctx ends.
func (d *delivery) run(ctx context.Context) {
	d.awaitLone(ctx)
	for {
		var err error
		switch {
		case len(d.resend) > 0:
			err = d.resendMessages(ctx, min(len(d.resend), d.Sink.spec.Batch.Max))
		case len(d.rejected) > 0 && !d.canProbe():
			err = d.retryRejected(ctx)
		default:
			if d.batch = d.takeBatch(ctx); len(d.batch) == 0 {
				return
			}
			err = d.sendBatch(ctx)
		}
		if err != nil {
			d.endUndelivered()
			return
		}
		d.owner.Sent(d.findSettled())
		d.chargeSuspects()
		d.clearSuspects()
	}
}

// sendBatch offers d.batch to the sink, and frees its room in the buffer.
func (d *delivery) sendBatch(ctx context.Context) error {
	d.startLagTimer()
	defer d.lagTimer.Stop()
	d.messages = d.appendMessages(slices.Grow(d.messages[:0], len(d.batch)), d.batch)
	if err := d.offerMessages(ctx, d.messages); err != nil {
		return err
	}
	clear(d.messages)
	d.chargeSuspects() // first, so that the memory of rejected messages is never counted as free
	d.releaseBatch(d.batch)
	d.batch = nil
	return nil
}

// startLagTimer arranges for the condition to show when d.batch has waited for longer than MaxWait. Messages of a
// source that can wait are not late while they are queued, so for them only the time of sending counts.
func (d *delivery) startLagTimer() {
	now := time.Now()
	since := d.batch[0].at
	if d.spec == nil || since.IsZero() {
		since = now
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lagAt = since.Add(d.MaxWait())
	d.setFlag(&d.lagging, !now.Before(d.lagAt))
	if d.lagTimer != nil {
		d.lagTimer.Reset(d.lagAt.Sub(now))
		return
	}
	d.lagTimer = limit.AfterFunc(d.held, d.lagAt.Sub(now), func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		if d.heldCount > 0 && !time.Now().Before(d.lagAt) {
			d.setFlag(&d.lagging, true)
		}
	})
}

// appendMessages converts the items and gaps of batch into numbered messages and appends them to messages.
func (b *Buffer) appendMessages(messages []Message, batch []element) []Message {
	origin := b.owner.Origin()
	names := b.Sink.listRequiredNames()
	for i := range batch {
		e, m := &batch[i], origin
		if e.gap != nil {
			b.owner.Lost(b.seq+1, b.seq+e.gap.seqCount)
			b.seq += e.gap.seqCount
			e.seq = b.seq
			if g := e.gap.toReport(); b.owner.Missed(g) {
				b.Sink.fillGapMessage(&m, g, b.seq)
				messages = append(messages, m)
			}
			continue
		}
		b.fillMessage(&m, e)
		b.seq++
		if len(names) == 0 || b.replaceNameless(&m, e, names) {
			messages = append(messages, m)
		}
	}
	return messages
}

// listRequiredNames returns the templates of the sink's subject, stream, channel or topic that differ between messages.
// A message that can't fill them in is dropped. With on_error dead_letter it is kept, so the result is nil.
func (s Sink) listRequiredNames() []*nameTemplate {
	if t, ok := s.target.(namedTarget); ok && s.spec.OnError != errorDeadLetter {
		return slices.DeleteFunc(t.listNames(), func(n *nameTemplate) bool { return !n.varies() })
	}
	return nil
}

// replaceNameless turns m, the message of e, into a gap if it lacks a value for one of names. Unlike a rejected
// message, it does not wait, because no repair of the sink can help it. The result is false if nothing is left to send.
func (b *Buffer) replaceNameless(m *Message, e *element, names []*nameTemplate) bool {
	var err error
	for i := 0; i < len(names) && err == nil; i++ {
		_, err = names[i].expand(*m)
	}
	if err == nil {
		return true
	}
	b.owner.Lost(e.seq, e.seq)
	b.Sink.countAbandoned(*m, 1)
	b.owner.Abandoned(1, err)
	g := Gap{From: e.findStart().UTC(), To: e.at.UTC(), Reason: err.Error()}
	*m = b.owner.Origin()
	b.Sink.fillGapMessage(m, g, e.seq)
	return b.owner.Missed(g)
}

// fillMessage completes m, a result of Owner.Origin, from the item of e, and gives both the number after b.seq.
func (b *Buffer) fillMessage(m *Message, e *element) {
	e.copyTo(m)
	m.Seq, e.seq = b.seq+1, b.seq+1
	if m.ID == "" {
		epoch := strconv.AppendInt(make([]byte, 0, 48), m.Epoch, 10)
		m.ID = string(strconv.AppendUint(append(epoch, '-'), m.Seq, 10))
	}
}

// copyTo copies the item of e and its arrival time to m.
func (e *element) copyTo(m *Message) {
	i := &e.item
	m.ID, m.Type, m.Subject, m.Data, m.ContentType, m.IsChange, m.Time = i.ID, i.Type, i.Subject, i.Data, i.ContentType, i.IsChange, e.at
}

// sendMessages passes one batch of messages to the sink, and returns those that it has not taken. giveUpFrom is the time
// from which retry.give_up is measured. The error is the cause of ctx.
func (d *delivery) sendMessages(ctx context.Context, messages []Message, giveUpFrom time.Time) (rejected []Message, err error) {
	if len(messages) == 0 {
		return nil, fence.Cause(ctx)
	}
	o, err := d.Sink.sendBatch(ctx, messages, giveUpFrom)
	d.accepted = o.accepted
	if o.deadLetterErr != nil {
		d.owner.DeadLettered(o.deadLetterErr)
	}
	if len(o.rejected) > 0 {
		d.reason = o.reason
	}
	return o.rejected, err
}
