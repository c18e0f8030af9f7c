package webhook

import (
	"fmt"
	"slices"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/feed/notice"
	"github.com/drm-cluster/drm/state"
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

// reviewDoubts attends to the events in doubt. Its first call withholds those that the spec no longer selects, because
// no attempt would, and they might block their ordering keys. The others get a notice. It returns when to call it
// again, or zero for never.
func (lp *loop) reviewDoubts(now time.Time) time.Time {
	r := &lp.status.doubts
	if !r.hasStarted {
		unknown := slices.DeleteFunc(lp.lane.listCandidates(Ask{All: InDoubt}), lp.spec.hasSelected)
		r.hasStarted, r.isLookingUp = true, lp.lookUpInBackground(nil, unknown)
	}
	if r.isLookingUp {
		return time.Time{}
	}
	lp.status.notifyBlocked()
	return lp.status.notifyDoubts(now)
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

// findDoubtsAfter searches the events that were left to an operator after a time. It returns the oldest, or nil, and
// the time of the newest.
func (l *lane) findDoubtsAfter(after time.Time) (oldest *delivery, newest time.Time) {
	for _, d := range l.unsettled {
		if !d.needsOperator() || !d.failedAt.After(after) {
			continue
		}
		if oldest == nil || compareDoubts(d, oldest) < 0 {
			oldest = d
		}
		newest = times.Later(newest, d.failedAt)
	}
	return oldest, newest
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
