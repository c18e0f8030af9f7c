package webhook

import (
	"fmt"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/resources/internal/notice"
)

const (
	// doubtDelay is how long an event waits for an operator before its notice. Meanwhile the previous holder can report
	// the outcome, and the other events of the same incident can join the notice.
	doubtDelay = 5 * time.Second
	// doubtNoticeInterval is the least time between two notices of a webhook, unless all its doubts are resolved.
	doubtNoticeInterval = time.Hour
	// doubtCheckInterval limits how often a run searches its lane for doubts to notify.
	doubtCheckInterval = time.Second
)

// doubtRecord is the value of the ledger entry "notified", which exists from a notice until no event is in doubt.
type doubtRecord struct {
	Through time.Time `json:"through"` // when the newest event of the last notice was left to an operator
}

// doubtReview is the state of loop.reviewDoubts for one run.
type doubtReview struct {
	hasStarted  bool
	isLookingUp bool // the doubts of earlier runs may yet be withheld, so no notice may name them
	notified    doubtRecord
	checkAt     time.Time        // no search is made before it
	published   chan doubtRecord // receives the record to store, or zero after a failure; nil unless publishing
}

// blocker is an event in doubt that holds up later events until an operator replays or drops it.
type blocker struct {
	delivery *delivery // nil if there is no blocker
	since    time.Time // when the event was left to the operator
	reason   string    // names the event, what it blocks, and the remedy
}

// notifyDoubts publishes one notice for the events that wait for an operator and have had none. It bypasses the Outbox,
// which keeps only the last state, because doubts outlast failures and recoveries. A blocker has its own notice. It
// returns when to call it again, or zero for never.
func (s *statusReporter) notifyDoubts(now time.Time) time.Time {
	r, l := &s.doubts, s.lane
	switch {
	case l.numInDoubt == 0:
		if !r.notified.Through.IsZero() {
			l.queueDelete(notifiedName, "")
		}
		r.notified, r.published = doubtRecord{}, nil
		return time.Time{}
	case s.notices == nil || s.blocker.delivery != nil:
		return time.Time{}
	case now.Before(r.checkAt):
		return r.checkAt
	}
	r.checkAt = now.Add(doubtCheckInterval)
	if r.published != nil {
		s.finishDoubtNotice(now)
		return r.checkAt
	}
	oldest, newest := l.findDoubtsAfter(r.notified.Through)
	if oldest == nil {
		return time.Time{}
	}
	if due := times.Later(oldest.failedAt.Add(doubtDelay), r.notified.Through.Add(doubtNoticeInterval)); now.Before(due) {
		return due
	}
	s.startDoubtNotice(oldest, doubtRecord{newest})
	return r.checkAt
}

// startDoubtNotice publishes a notice on another goroutine. If the run ends before record is stored, the next holder
// publishes the notice under the same ID, which the topic ignores.
func (s *statusReporter) startDoubtNotice(oldest *delivery, record doubtRecord) {
	key, published := s.claim.Key, make(chan doubtRecord, 1)
	id := fmt.Sprintf("%s_%s_%d", key.ID, notice.InDoubt, oldest.failedAt.UnixMilli())
	data := notice.Data{State: stateInDoubt, Since: oldest.failedAt.UTC(), Reason: s.explainDoubts(), Event: eventName(oldest.ref)}
	s.doubts.published = published
	s.group.Go(func() {
		e := notice.NewEvent(key, s.spec.Notify.Topic, notice.InDoubt, id, data)
		if err := s.notifier.PublishEvent(s.ctx, e); err != nil {
			s.runLogger().Warn("notices are delayed", "topic", e.Topic, "err", err)
			record = doubtRecord{}
		}
		published <- record
	})
}

// finishDoubtNotice queues the write of the record if the notice has been published. A failure delays the next try.
func (s *statusReporter) finishDoubtNotice(now time.Time) {
	r := &s.doubts
	if len(r.published) == 0 {
		return
	}
	record := <-r.published
	r.published = nil
	if record.Through.IsZero() {
		r.checkAt = now.Add(doubtDelay)
		return
	}
	r.notified = record
	s.lane.changes[notifiedName] = []state.Change{{Name: notifiedName, Value: mustMarshal(record)}}
}

// explainDoubts returns the number of events in doubt and the remedy.
func (s *statusReporter) explainDoubts() string {
	return fmt.Sprintf("%d in doubt: the receiver may have them; see drm deliveries %s, then run drm replay or drm drop", s.lane.numInDoubt, s.claim.Key)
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
		if last.delivery != nil && s.lane.throttle.failingSince.IsZero() && s.lane.disabled == nil {
			s.notifyRecovered(time.Time{}) // a failing webhook recovers with its next delivery instead
		}
		return
	}
	s.blocker = blocker{d, d.failedAt, s.explainBlocker(d)}
	s.runLogger().Warn("an event in doubt blocks later events", "event", d.ref, "err", s.blocker.reason)
	s.notices.Add(notice.Blocked, notice.Data{State: stateInDoubt, Since: d.failedAt, Reason: s.blocker.reason, Event: eventName(d.ref)})
}

// explainBlocker returns the reason of the blocker d. Its commands have the ref, so that several operators can run them
// without a duplicate. An ordering key is part of the event's data, so it is quoted, and shortened, only if the spec is
// known to select the event.
func (s *statusReporter) explainBlocker(d *delivery) string {
	blocked := "all later events"
	if s.spec.Ordering == orderKey && d.key != d.ref {
		blocked = "its ordering key"
		if s.spec.hasSelected(candidate{d.ref, d.match}) {
			blocked = fmt.Sprintf("the ordering key %.100q", d.key)
		}
	}
	return fmt.Sprintf("%[1]s is in doubt and blocks %[2]s: check it with the receiver, then run drm replay %[3]s %[4]s or drm drop %[3]s %[4]s",
		eventName(d.ref), blocked, s.claim.Key, d.ref)
}
