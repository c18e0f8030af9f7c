package sink

import (
	"slices"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
)

// Leftover is what a run has not delivered by its end. After an edit of only sink or buffer, the next run queues it
// before anything else. A message that the old sink may have seen keeps its ID.
type Leftover struct {
	Messages []Message // with the gaps, in order; nil unless they are kept
	Since    time.Time // the source has sent none of them earlier; may be zero
	Complete time.Time // the completeUntil of Close: where the next run's gap begins if that run has the messages
	Place    any       // in the source, after the messages; the Owner sets it
}

// Count returns the number of messages that are not gaps.
func (l *Leftover) Count() int { return countData(l.Messages) }

// keepsQueue reports whether the undelivered messages go to the next run. They don't if the source sends them again.
// The caller holds b.mu.
func (b *Buffer) keepsQueue() bool {
	backlog := b.owner.DescribeBacklog()
	return b.Hooks.FindStop().KeepsBuffer && !backlog.Replayable && !backlog.CanWait
}

// endUndelivered keeps or drops everything that the sink has not accepted, and marks the Buffer closed. It is called
// when the claim is lost, or Close gives up.
func (d *delivery) endUndelivered() {
	d.mu.Lock()
	defer d.mu.Unlock()
	left, count := &Leftover{Since: time.Now()}, int(d.heldCount)-d.accepted
	for _, m := range slices.Concat(d.rejected, d.resend) {
		left.Since = times.Earlier(left.Since, d.places[m.Seq].since)
		if inBatch := len(d.batch) > 0 && m.Seq >= d.batch[0].seq; !inBatch && !isGap(m) {
			count++
		}
	}
	for _, elements := range [][]element{d.batch, d.queue} {
		for i := range elements { // a gap may begin before the messages that precede it
			left.Since = times.Earlier(left.Since, elements[i].findStart())
		}
	}
	if d.undelivered = left; d.keepsQueue() {
		left.Messages = d.listUndelivered()
	} else {
		d.owner.Discarded(count)
	}
	d.heldCount, d.heldBytes, d.heldCost, d.suspectsCost, d.closed = 0, 0, 0, 0, true
	d.updateCharge()
	d.endDelivery()
	wakeWaiters(&d.roomFreed)
}

// listUndelivered returns the rejected messages, all of the interrupted batch, and the queue. The caller holds d.mu.
func (d *delivery) listUndelivered() []Message {
	all := slices.Concat(d.rejected, d.resend)
	if d.batch != nil {
		all = append(all, d.messages...)
	}
	all = slices.CompactFunc(sortBySeq(all), func(a, b Message) bool { return a.Seq == b.Seq })
	all = slices.Grow(all, len(d.queue))
	for i := range d.queue {
		e := &d.queue[i]
		m := d.owner.Origin()
		if e.gap != nil {
			d.Sink.fillGapMessage(&m, e.gap.toReport(), 0)
		} else {
			e.copyTo(&m)
		}
		all = append(all, m)
	}
	return all
}

// Restore queues the Leftover of the last run, whatever the limits.
func (b *Buffer) Restore(left *Leftover) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, m := range left.Messages {
		if isGap(m) {
			b.enqueueGap(&gap{Gap: parseGap(m), seqCount: 1})
			continue
		}
		item := Item{ID: m.ID, Type: m.Type, Subject: m.Subject, Data: m.Data, ContentType: m.ContentType, IsChange: m.IsChange, Since: left.Since}
		b.addItem(&item)
		b.enqueue(&element{item: item, at: m.Time})
	}
	b.startDelivery()
}
