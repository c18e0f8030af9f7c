package webhook

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/state"
)

// The reasons why a webhook doesn't continue where a removed one of its name has stopped.
var (
	errRecreated    = errors.New(`the webhook was removed and put again, and "start" is "now"`)
	errOtherAccount = errors.New("the webhook was removed and put again with another URL or other credentials")
)

// resume restores the lane from the ledger, and sets the position in the log at which the webhook continues.
func (lp *loop) resume() error {
	records, err := lp.runState.Load(lp.claim.Held)
	if err != nil {
		return err
	}
	lp.reader.consumers.restore(records)
	found, err := parseLedger(records)
	if err != nil {
		return err
	}
	last := found.cursor
	var origin control.Origin
	if last == nil || last.Spec < lp.claim.SpecRev {
		if origin, err = control.ReadOrigin(lp.claim.Held, lp.env.Batcher.Store(), lp.claim.Key); err != nil {
			return err
		}
	}
	current := control.Stamp{Account: lp.lane.account, SpecRev: lp.claim.SpecRev}
	if last != nil && origin.IsOtherAccount(last.stamp(), current) {
		lp.lane.disown(&found, time.Now())
	}
	lp.lane.restore(found, time.Now())
	lp.status.doubts.notified = found.notified
	if last == nil && origin.Mark.Created != 0 && lp.spec.Start == startNow && lp.spec.Source.jetstream == nil { // it was pruned before it ran
		last = &cursor{Topics: lp.spec.Topics, At: events.Position{Rev: origin.Mark.Created}, Spec: origin.Mark.Created}
		lp.lane.startLog(last.At)
	}
	if last == nil {
		err := lp.startAtSpec()
		if slices.ContainsFunc(records, func(r state.Record) bool { return r.Name != TrimmedName }) {
			lp.lane.history.forget(lp.lane.position) // the earlier webhook of this name may have delivered the events before
		}
		return err
	}
	switch stored := last.stamp(); {
	case origin.IsOtherAccount(stored, current):
		return lp.startAgain(last, errOtherAccount)
	case origin.IsRecreated(stored, current) && !origin.IsPruned(stored) && lp.spec.Start == startNow:
		return lp.startAgain(last, errRecreated)
	case last.Source != lp.spec.Source.identity():
		return lp.startAtSpec()
	}
	added, err := lp.findTopicsAdded(lp.claim.Held, last.Topics, last.Spec)
	if err == nil {
		err = lp.adoptEdit(last, added)
	}
	return err
}

// startAtSpec starts the log where the spec's "start" says.
func (lp *loop) startAtSpec() (err error) {
	var at events.Position
	if lp.spec.Start == startNow {
		at, err = lp.source.Origin(lp.claim.Held)
	}
	lp.lane.startLog(at)
	return err
}

// startAgain starts a webhook without the cursor last of a removed one. The events that were waiting or in doubt become
// dead letters, and those between the cursor and the start are recorded and reported as skipped.
func (lp *loop) startAgain(last *cursor, reason error) error {
	l, now, skips := lp.lane, time.Now(), lp.lane.history.Skips
	lp.runLogger().Warn("the webhook starts again", "reason", reason, "start", lp.spec.Start, "dead_letters", len(l.unsettled)+l.deadLetters.count())
	for _, ref := range slices.Sorted(maps.Keys(l.unsettled)) {
		l.deadLetter(l.unsettled[ref], outcome{err: reason}, "the event was not settled by then", now)
	}
	l.due = nil
	if err := lp.startAtSpec(); err != nil || lp.spec.Start != startNow || last.Source != lp.spec.Source.identity() {
		return err
	}
	l.history.forget(last.furthest())
	unread := []skip{{After: last.readingAt(), Until: l.position}}
	if r := last.Rerun; r != nil { // the events between the end of the replay and Taken have been sent
		unread = []skip{{After: last.At, Until: r.Until}, {After: r.Taken, Until: l.position}}
	}
	for _, s := range unread {
		if found, err := lp.hasEvents(s, last.Topics); err != nil {
			return err
		} else if found {
			s.Since, s.Reason = now.UTC(), reason.Error()
			skips = append(skips, s)
			lp.status.recordGap(fmt.Errorf("events were not sent, because %s", s.explain(lp.claim.Key.ID)))
		}
	}
	l.history.setSkips(skips)
	return nil
}

// hasEvents reports whether the range of s has an event that both this webhook and a removed one with the topics old
// would have read.
func (lp *loop) hasEvents(s skip, old []string) (found bool, err error) {
	if lp.spec.Source.jetstream != nil {
		return s.After.Rev < s.Until.Rev, nil
	}
	err = lp.env.Topics.List(lp.claim.Held, lp.spec.Topics, func(e eventlog.Listed) error {
		found = found || s.contains(e.At) && matchAny(old, e.Topic)
		return nil
	})
	return found, err
}

// adoptEdit is lane.adoptSpec for a run that continues from the cursor last. It adds an exclusion if that is lazy.
func (lp *loop) adoptEdit(last *cursor, added events.Position) error {
	l := lp.lane
	old, after := *l.history.current(), l.position
	l.adoptSpec(added)
	if !last.Lazy || slices.Equal(old.Types, l.spec.EventTypes) && old.Filter == l.spec.Filter.String() {
		return nil
	}
	until, err := lp.findFirstEdit(lp.claim.Held, last.Spec)
	s := l.history.current()
	s.Exclusions = append(s.Exclusions, exclusion{After: after, Until: until, Topics: old.Topics, Types: old.Types, Filter: old.Filter})
	return err
}
