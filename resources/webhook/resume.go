package webhook

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/control"
)

// The reasons why a webhook doesn't continue where a removed one of its name has stopped.
var (
	errRecreated    = errors.New(`the webhook was removed and put again, and "start" is "now"`)
	errOtherAccount = errors.New("the webhook was removed and put again with another URL or other credentials")
)

// resume restores the lane from the ledger, and sets the position in the log at which the webhook continues.
func (lp *loop) resume() error {
	records, err := lp.page.Load(lp.claim.Held)
	if err != nil {
		return err
	}
	found, err := parseLedger(records)
	if err != nil {
		return err
	}
	lp.lane.restore(found, time.Now())
	last := found.cursor
	var origin control.Origin
	if last == nil || last.Spec < lp.claim.SpecRev {
		if origin, err = control.ReadOrigin(lp.claim.Held, lp.book.Store(), lp.claim.Key); err != nil {
			return err
		}
	}
	if last == nil {
		return lp.startFirst(origin, len(records) > 0)
	}
	switch recreated := origin.IsRecreated(last.Spec, lp.claim.SpecRev); {
	case recreated && last.Account != "" && last.Account != lp.lane.account:
		return lp.startAgain(last, errOtherAccount)
	case recreated && origin.Pruned < last.Spec && lp.spec.Start == startNow:
		return lp.startAgain(last, errRecreated)
	case last.Source != lp.spec.Source.identity():
		return lp.startAtSpec()
	}
	added, err := lp.findTopicsAdded(lp.claim.Held, last.Topics, last.Spec)
	if err == nil {
		lp.lane.adoptSpec(added)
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

// startFirst starts a webhook that has no cursor. hasLedger means that other entries of an earlier webhook remain.
func (lp *loop) startFirst(origin control.Origin, hasLedger bool) error {
	if origin.PrunedCreated != 0 && lp.spec.Start == startNow && lp.spec.Source.jetstream == nil { // it was pruned before it ran
		lp.lane.startLog(events.Position{Rev: origin.PrunedCreated})
	} else if err := lp.startAtSpec(); err != nil {
		return err
	}
	if hasLedger {
		lp.lane.history.forget(lp.lane.position) // the earlier webhook may have delivered the events before
	}
	return nil
}

// startAgain starts a webhook without the cursor last of a removed one. The events that were waiting or in doubt become
// dead letters, and those between the cursor and the start are recorded and reported as skipped.
func (lp *loop) startAgain(last *cursor, reason error) error {
	l, now, skips := lp.lane, time.Now(), lp.lane.history.Skips
	lp.runLogger().Warn("the webhook starts again", "reason", reason, "start", lp.spec.Start, "dead_letters", len(l.unsettled))
	for _, ref := range slices.Sorted(maps.Keys(l.unsettled)) {
		l.deadLetter(l.unsettled[ref], outcome{err: reason}, "the event was not settled by then", now)
	}
	l.due = nil
	if err := lp.startAtSpec(); err != nil || lp.spec.Start != startNow || last.Source != lp.spec.Source.identity() {
		return err
	}
	l.history.forget(last.At)
	l.history.Skips = skips
	s, err := lp.findSkipped(last)
	if s != nil {
		s.Since, s.Reason = now.UTC(), reason.Error()
		l.history.setSkips(append(skips, *s))
		lp.status.recordGap(fmt.Errorf("events were not sent, because %s", s.explain(lp.claim.Key.ID)))
	}
	return err
}

// findSkipped returns the range between the cursor last and the lane's position, or nil if it has no event that both the
// removed webhook and this one would have read.
func (lp *loop) findSkipped(last *cursor) (found *skip, err error) {
	s := &skip{After: last.readingAt(), Until: lp.lane.position}
	if lp.spec.Source.jetstream != nil {
		if s.Until.Rev <= s.After.Rev {
			return nil, nil
		}
		return s, nil
	}
	err = lp.log.List(lp.claim.Held, lp.spec.Topics, func(e events.Listed) error {
		if s.contains(e.At) && matchAny(last.Topics, e.Topic) {
			found = s
		}
		return nil
	})
	return found, err
}
