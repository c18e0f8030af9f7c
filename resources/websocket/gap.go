package websocket

import (
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// A gap opens when a connection or its subscriptions end, and stays open until new ones work:
//
//	subscribe ─▶ the first item, or pipeline.QuietWait without one ─▶ gap ─▶ item
//
// Items may also arrive while subscriptions still wait for send_rate, or to be sent again. The sink then gets the gap
// before the first item, and again QuietWait after the last subscription. A server may refuse one subscription for ever,
// so that repeats for each attempt. A resume that the server confirms closes the gap instead (evidence.go).

// openGap records from when messages may be missing after the session has ended.
func (s *session) openGap(cause *failure) {
	from, caughtUpAt := s.transport.watermark.FindGapStart(), s.findCaughtUp()
	if cause.State == control.StateSilent { // pongs may have gone on without data
		from, caughtUpAt = times.Earlier(from, s.heardAt), times.Earlier(caughtUpAt, s.heardAt)
	}
	if !s.resumed && len(s.evidence.captured) == 0 { // the values are those of another connection
		caughtUpAt = time.Time{}
	}
	s.resume.markDisconnected(caughtUpAt, time.Since(s.openedAt), s.hasWorked)
	if s.gap == nil { // otherwise this connection has never worked
		s.gap, s.gapIsCertain = &sink.Gap{From: from, Reason: cause.Error()}, false
	}
}

// openSubscriptionGap opens a gap on a connection whose server has ended a subscription. If the gap is still open for
// another one, the sink gets it again.
func (s *session) openSubscriptionGap(cause error) {
	if s.gap == nil {
		s.gap = &sink.Gap{From: s.transport.watermark.FindGapStart(), Reason: cause.Error()}
	} else if s.gapAnnounced {
		s.gap.Reason = cause.Error()
	}
	s.gapIsCertain, s.evidence.awaited, s.gapAnnounced = true, false, false
}

// hasSentSubscriptions reports whether no subscription waits for the handshake or for send_rate.
func (s *session) hasSentSubscriptions() bool {
	return s.established && len(s.sendQueue) == 0 && s.writeFailure.Load() == nil
}

// isSubscribed reports whether all subscriptions have been sent, and the server has ended none since.
func (s *session) isSubscribed() bool {
	return s.hasSentSubscriptions() && (s.resub == nil || s.resub.dueAt.IsZero())
}

// reportGapBeforeItems queues the open gap, because items are about to follow. The caller holds s.stepMu.
func (s *session) reportGapBeforeItems() {
	switch {
	case s.gap == nil, s.evidence.awaited, s.gapAnnounced:
	case s.isSubscribed():
		s.endGap()
	case s.established || len(s.spec.Subscribe) == 0: // what precedes the subscriptions is not their data
		s.announceGap()
	}
}

// endGapIfDue queues the open gap once the subscriptions have had time to work, and ends it unless they must be sent
// again. It returns when to call it again, or the zero time. The caller holds s.stepMu.
func (s *session) endGapIfDue() (next time.Time) {
	if s.gap == nil || s.evidence.awaited && s.gap != s.editGap || !s.hasSentSubscriptions() {
		s.gapEndsAt = nil
		return time.Time{}
	}
	if s.gapEndsAt == nil {
		s.gapEndsAt = new(time.Now().Add(pipeline.QuietWait))
	}
	switch {
	case s.gapEndsAt.IsZero(), time.Now().Before(*s.gapEndsAt):
		return *s.gapEndsAt
	case s.isSubscribed():
		s.endGap()
	default:
		s.announceGap()
		*s.gapEndsAt = time.Time{}
	}
	return time.Time{}
}

// announceGap queues the open gap up to now, and leaves it open.
func (s *session) announceGap() {
	s.feed.EndGap(*s.gap)
	s.resume.markGap(s.feed.Position())
	s.gapAnnounced = true
}

// endGap queues the open gap. The messages that the last run has left to a resume are then lost.
func (s *session) endGap() {
	if rs := s.resume; rs != nil && rs.inGap > 0 {
		s.feed.ShowDiscardedAsLost(rs.inGap)
		rs.inGap = 0
	}
	s.announceGap()
	s.gap, s.gapEndsAt, s.gapAnnounced = nil, nil, false
}

// recordCaptured adds the values that a message has captured. While a gap is open, they are stored only after whatever
// is queued next: the next run would resume with them, and know nothing of the gap.
func (s *session) recordCaptured(captured map[string]any) {
	if len(captured) == 0 {
		return
	}
	position := s.feed.Position()
	if s.gap != nil {
		position++
		s.gapIsCertain = s.gapIsCertain || !s.resumed
	}
	s.resume.record(captured, position, s.findCaughtUp())
}

// findCaughtUp returns the last time at which the captured values were the server's newest, or the zero time if this
// connection doesn't show that.
func (s *session) findCaughtUp() time.Time {
	at := s.transport.watermark.LastCaughtUp()
	if s.resumed && (!at.After(s.openedAt) || s.gap != nil && s.evidence.outdated) {
		return time.Time{}
	}
	return at
}
