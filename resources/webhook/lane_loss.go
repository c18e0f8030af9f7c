package webhook

import (
	"container/heap"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/events"
)

// reasonGone is the reason of a ledger entry that has outlived its event.
const reasonGone = "the event is gone from the log, and can't be replayed"

// errGone is why the replay of a named event is refused.
var errGone = errors.New("it is gone from the log; publish it again, and remove its record with drm drop")

// isGone reports whether the event ref is known to have left the log.
func (l *lane) isGone(ref string) bool { return l.notes.byRef[ref].Gone || l.hasLeftLog(ref) }

// noteGone stores that the source no longer has the event ref, unless that is known. An Operator can't look into a
// stream.
func (l *lane) noteGone(ref string, now time.Time) {
	if !l.isGone(ref) {
		l.writeNote(ref, note{State: Unknown, Since: now, Reason: reasonGone, Gone: true})
	}
}

// abandonGone cancels the attempt of d, whose event is gone, and makes d a dead letter. The pacer doesn't count a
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
	if _, _, at, _ := events.ParseRef(ref); own.Unsettled > l.losses.trimmed.Unsettled {
		own.describeLoss(span{at, at}, "events were deleted while they waited for an attempt", now)
	}
}

// handleGone handles an attempt whose event is gone, and counts a gap unless trim has done so.
func (lp *loop) handleGone(d *delivery, now time.Time) {
	before := lp.lane.sumLosses().Unsettled
	lp.lane.abandonGone(d, now)
	if lp.lane.sumLosses().Unsettled > before {
		lp.meter.Gap()
	}
	lp.status.lossCheckAt = now
}

// markGone sets Gone in the deliveries whose events have left the log. An event that is being sent may be in memory.
func (o *Operator) markGone(ctx context.Context, l ledger, all []Delivery) error {
	missing, topics := map[string]bool{}, []string{}
	for _, d := range all {
		if topic, _, _, err := events.ParseRef(d.Event); err == nil && d.State != Sending && l.cursor != nil && len(l.cursor.Topics) > 0 {
			missing[d.Event], topics = true, append(topics, topic)
		}
	}
	slices.Sort(topics)
	if topics = slices.Compact(topics); len(topics) > maxListedTopics {
		topics = []string{"*"}
	}
	err := events.List(ctx, o.store, topics, func(e events.Listed) error {
		delete(missing, e.Ref())
		return nil
	})
	if err != nil {
		return err
	}
	for i := range all {
		d := &all[i]
		d.Gone = missing[d.Event] || l.notes[d.Event].Gone
		if d.Gone && !strings.HasPrefix(d.Reason, reasonGone) {
			d.Reason = reasonGone + "; " + d.Reason
		}
	}
	return nil
}

// maxListedTopics is the number of topics beyond which markGone lists the whole log instead of each topic.
const maxListedTopics = 32

// excludeGone removes the events that are gone from the plan of a replay. It returns an ErrNoEvent error if the
// operator has named one.
func (p *Plan) excludeGone(c Choice) error {
	isGone := func(d Delivery) bool { return d.Gone }
	i := slices.IndexFunc(p.Events, isGone)
	if p.Do != Replay || i < 0 {
		return nil
	}
	first, n := p.Events[i].Name(), len(p.Events)
	p.Events = slices.DeleteFunc(p.Events, isGone)
	p.Gone = n - len(p.Events)
	if c.All == "" {
		return fmt.Errorf("replay event %s: %w: %w", first, ErrNoEvent, errGone)
	}
	return nil
}
