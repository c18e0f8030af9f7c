package webhook

import (
	"container/heap"
	"errors"
	"slices"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
)

// reasonGone is the reason of a ledger entry that has outlived its event.
const reasonGone = "the event is gone from the log, and can't be replayed"

// isGone reports whether the event ref is known to have left the log.
func (l *lane) isGone(ref string) bool { return l.notes.byRef[ref].Gone || l.hasLeftLog(ref) }

// noteGone stores that the source no longer has the event ref, unless that is known. An Operator can't look into a
// stream.
func (l *lane) noteGone(ref string, now time.Time) {
	if !l.isGone(ref) {
		l.writeNote(ref, note{State: Unknown, Since: now, Reason: reasonGone, Gone: true})
	}
}

// abandonGone cancels the attempt of d, whose event is gone, and makes d a dead letter. The throttle doesn't count a
// failure, because the receiver was not called. Other waiting events that are gone follow, so that they neither fill
// the lane nor use up its early retries.
func (l *lane) abandonGone(d *delivery, now time.Time) {
	delete(l.active, d.ref)
	d.attempt--
	l.cursorDirty = true
	gone := []*delivery{d}
	l.due = slices.DeleteFunc(l.due, func(other *delivery) bool {
		isGone := other.dir == waitingDir && l.isGone(other.ref)
		if isGone {
			gone = append(gone, other)
		}
		return isGone
	})
	heap.Init(&l.due)
	for _, d := range gone {
		if l.notes.byRef[d.ref].State != Delivered { // otherwise it was settled, and an operator has replayed it
			l.countUnsettled(d.ref, now)
		}
		l.noteGone(d.ref, now)
		l.deadLetter(d, outcome{err: errors.New(reasonGone)}, "it was deleted while it waited for an attempt", now)
	}
}

// countUnsettled counts the loss of the waiting event ref. It keeps trim's reason if trim has counted the event too.
func (l *lane) countUnsettled(ref string, now time.Time) {
	own := l.editLosses()
	own.Unsettled++
	if _, _, at, _ := eventlog.ParseRef(ref); own.Unsettled > l.losses.trimmed.Unsettled {
		own.describeLoss(span{at, at}, "events were deleted while they waited for an attempt", now)
	}
}

// editLosses returns the holder's record for a change, which is written with the next cursor.
func (l *lane) editLosses() *lossRecord {
	l.losses.changed, l.cursorDirty = true, true
	return &l.losses.own
}

// forgetGaps discards the positions of the counted gaps, which mean nothing in another log.
func (l *lane) forgetGaps() {
	if l.losses.own.span != (span{}) {
		own := l.editLosses()
		own.span, l.losses.counted = span{}, events.Position{}
	}
}

// countGap stores the loss that the source has reported with err. It returns false if the events are counted already,
// or were consumed before a replay. If that is true of only some of them, the number of the others is unknown.
func (l *lane) countGap(err error, now time.Time) bool {
	var gap span
	if e, ok := errors.AsType[*eventlog.GapError](err); ok {
		gap = span{e.From, e.To}
	}
	n := 0
	if counter := (interface{ CountLost() int })(nil); errors.As(err, &counter) {
		n = counter.CountLost()
	}
	if e, ok := errors.AsType[*topicGapError](err); ok { // a stream reports each loss once, in ranges that may overlap
		l.losses.adoptTrimmed(e.trimmed)
		known := laterPosition(l.history.findReplayEnd(), l.losses.counted)
		known = laterPosition(known, e.trimmed.Examined)
		if gap.To.Compare(known) <= 0 {
			return false
		}
		if gap.From.Compare(known) <= 0 {
			n = 0
		}
	}
	own := l.editLosses()
	if n > 0 {
		own.Events += n
	} else {
		own.Uncounted++
	}
	own.describeLoss(gap, err.Error(), now)
	return true
}

// isCountedAsLost reports whether trim has counted and deleted the queued event of d.
func (l *lane) isCountedAsLost(d *delivery) bool {
	trimmed := &l.losses.trimmed
	if trimmed.Events == 0 {
		return false
	}
	topic, _, at, _ := eventlog.ParseRef(d.ref)
	return trimmed.contains(at) && l.isGone(d.ref) && !l.history.excludesEvent(topic, at)
}

// sumLosses returns the webhook's losses, without the queued events that an enabled webhook will still send.
func (l *lane) sumLosses() Losses {
	own := l.losses.own
	for _, d := range l.queue {
		if l.disabled == nil && d.event != nil && l.isCountedAsLost(d) {
			own.Sent++
		}
	}
	return sumLosses(l.losses.trimmed, own)
}
