package webhook

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/drm-cluster/drm/internal/feed/notice"
)

// blocker is an event in doubt that holds up later events until an operator replays or drops it.
type blocker struct {
	delivery *delivery // nil if there is no blocker
	since    time.Time // when the event was left to the operator
	reason   string    // names the event, what it blocks, and the remedy
}

// isBlocker reports whether later events wait until an operator decides about d. An event that was replayed after it
// had been settled is its own ordering key, so no event waits behind it.
func (l *lane) isBlocker(d *delivery) bool {
	return d.needsOperator() && l.isFirstOfKey(d) && (l.spec.Ordering != orderNone && d.key != d.ref || l.numInDoubt >= maxUnsettled)
}

// findBlocker returns the delivery with which the blocking began, or nil. With an ordering, that is the oldest blocker.
// Without one it is the newest, which has filled the lane. Every holder finds the same delivery.
func (l *lane) findBlocker() *delivery {
	if l.numInDoubt == 0 || l.spec.Ordering == orderNone && l.numInDoubt < maxUnsettled {
		return nil
	}
	var blockers []*delivery
	for _, d := range l.unsettled {
		if l.isBlocker(d) {
			blockers = append(blockers, d)
		}
	}
	switch {
	case len(blockers) == 0:
		return nil
	case l.spec.Ordering == orderNone:
		return slices.MaxFunc(blockers, compareDoubts)
	}
	return slices.MinFunc(blockers, compareDoubts)
}

// compareDoubts orders events in doubt by the time at which they were left to an operator, and then by position.
func compareDoubts(a, b *delivery) int {
	return cmp.Or(a.failedAt.Compare(b.failedAt), cmp.Compare(a.ref, b.ref))
}

// notifyBlocked logs and publishes a new blocker, or the recovery after the last one. Only one blocker is reported at a
// time, so that a crash with hundreds of events in doubt causes one notice.
func (s *statusReporter) notifyBlocked() {
	last := s.blocker
	if d := last.delivery; d != nil && s.lane.isBlocker(d) && d.failedAt.Equal(last.since) {
		return
	}
	d := s.lane.findBlocker()
	if d == nil {
		s.blocker = blocker{}
		if last.delivery != nil && s.lane.pacer.failingSince.IsZero() && s.lane.disabled == nil {
			s.notifyRecovered(time.Time{}) // a failing webhook recovers with its next delivery instead
		}
		return
	}
	s.blocker = blocker{d, d.failedAt, s.explainBlocker(d)}
	s.runLogger().Warn("an event in doubt blocks later events", "event", d.ref, "err", s.blocker.reason)
	s.notices.Add(notice.Blocked, notice.Data{State: stateInDoubt, Since: d.failedAt, Reason: s.blocker.reason, Event: eventName(d.ref)})
}

// explainBlocker returns the reason of the blocker d. An ordering key is part of the event's data, so it is quoted,
// and shortened, only if the spec is known to select the event.
func (s *statusReporter) explainBlocker(d *delivery) string {
	blocked := "all later events"
	if s.spec.Ordering == orderKey && d.key != d.ref {
		blocked = "its ordering key"
		if s.spec.hasSelected(candidate{d.ref, d.match}) {
			blocked = fmt.Sprintf("the ordering key %.100q", d.key)
		}
	}
	return fmt.Sprintf("%[1]s is in doubt and blocks %[2]s: check it with the receiver, then run drm replay %[3]s %[1]s or drm drop %[3]s %[1]s",
		eventName(d.ref), blocked, s.claim.Key)
}
