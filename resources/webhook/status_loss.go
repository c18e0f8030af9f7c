package webhook

import (
	"fmt"
	"time"

	"github.com/drm-cluster/drm/resources/internal/notice"
)

const (
	// missedPeriod is how long the status shows a loss after the next delivery. All losses until then share one notice.
	missedPeriod = 5 * time.Minute
	// deletionDelay is how long a run waits for the deletion that trim has announced, to see which of the events it has
	// in memory.
	deletionDelay = 1500 * time.Millisecond
)

// recordLoss stores, logs and counts a gap that the source has reported, unless it is counted already.
func (s *statusReporter) recordLoss(err error) {
	now := time.Now()
	if s.lane.countGap(err, now) {
		s.runLogger().Error("the webhook has missed events", "err", err)
		s.env.Meter.Gap()
	}
	s.lossCheckAt = now
}

// notifyLosses reports new losses, and the recovery missedPeriod after the next delivery. It returns when to call it
// again, or zero for never.
func (s *statusReporter) notifyLosses(now time.Time) time.Time {
	l := s.lane
	if !s.lossCheckAt.IsZero() {
		if now.Before(s.lossCheckAt) {
			return s.lossCheckAt
		}
		s.lossCheckAt = time.Time{}
		s.checkLosses(now)
	}
	if s.lossWarning == "" || l.losses.own.DeliveredAt.IsZero() || !l.throttle.failingSince.IsZero() || l.disabled != nil {
		return time.Time{}
	}
	if end := l.losses.own.DeliveredAt.Add(missedPeriod); now.Before(end) {
		return end
	}
	own := l.editLosses()
	own.MissedSince, own.DeliveredAt, s.lossWarning = time.Time{}, time.Time{}, ""
	s.notifyRecovered(time.Time{})
	return time.Time{}
}

// checkLosses updates the warning in the status, and queues a notice when the warning first appears. The next holder
// queues that notice under the same ID, in case this one dies first.
func (s *statusReporter) checkLosses(now time.Time) {
	lost := s.lane.sumLosses()
	if reported := s.lane.losses.own.Reported; lost.total() != reported {
		own := s.lane.editLosses()
		own.Reported = lost.total()
		if lost.total() > reported {
			own.MissedSince, own.DeliveredAt = earlier(own.MissedSince, now.UTC()), time.Time{}
		}
	}
	since, isNew := s.lane.losses.own.MissedSince, s.lossWarning == ""
	if since.IsZero() || lost.total() == 0 {
		return
	}
	s.lossWarning = fmt.Sprintf("the webhook has lost %s (%s); see drm deliveries %s, and publish them again", lost, lost.Reason, s.claim.Key)
	if isNew {
		s.notices.Add(notice.Failing, notice.Data{State: stateMissed, Since: since, Reason: s.lossWarning, Lost: lost.total()})
	}
}

// precedesLoss reports whether the status shows a loss whose notice was queued after t.
func (s *statusReporter) precedesLoss(t time.Time) bool {
	return t.Before(s.lane.losses.own.MissedSince)
}
