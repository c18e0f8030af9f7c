package webhook

import (
	"context"
	"time"
)

// maxBlindWait is the longest time between two events in a blindOutage. Before that, an event is tried when the outage
// has grown by a third since the last one, or has doubled if the checks confirm it.
const maxBlindWait = time.Hour

// blindOutage is an outage in which the open breaker's last try has left its event in doubt, as a timeout does. Each
// further try would cost another event, so most are replaced by a check, which is a request without one. An event is
// tried again when the checks stop failing as the last event did.
//
// A gateway may answer all checks itself, or drop them all. So an event is also tried at growing intervals, which grow
// faster while the checks confirm the outage.
//
// The cursor stores the outage, because a new holder would otherwise spend breaker.failures events on finding it.
type blindOutage struct {
	OpenedAt time.Time `json:"opened"`            // when the breaker opened
	TriedAt  time.Time `json:"tried"`             // when the last event failed
	HungUp   bool      `json:"hung_up,omitempty"` // its connection was closed; otherwise it timed out, here or at a gateway
}

// needsCheck reports whether the next try of the breaker begins with a check.
func (p *pacer) needsCheck(now time.Time) bool {
	b := p.blind
	return b != nil && now.Sub(b.TriedAt) < min(b.TriedAt.Sub(b.OpenedAt), maxBlindWait)
}

// recordCheck applies the outcome of a check: it lets an event through, or schedules the next check.
func (p *pacer) recordCheck(o outcome, now time.Time) {
	b, wasConfirmed := p.blind, p.isConfirmed
	if b == nil {
		return
	}
	p.isConfirmed = o.verdict == inDoubt && o.hungUp == b.HungUp
	if !p.isConfirmed && (wasConfirmed || now.Sub(b.TriedAt) >= min(b.TriedAt.Sub(b.OpenedAt)/3, maxBlindWait)) {
		p.blind = nil
		return
	}
	p.countFailingTime(now)
	p.scheduleEarlyRetry(now)
	p.openUntil = p.earlyRetryAt
}

// resumeBlindOutage keeps the breaker of an earlier run open. The first check is due immediately, because this node
// may reach the receiver.
func (p *pacer) resumeBlindOutage(b *blindOutage, now time.Time) {
	p.resumeOutage(now)
	p.blind, p.openedAt, p.isConfirmed, p.endpointFailures = b, b.OpenedAt, true, p.breaker.Failures
}

// allowTry lets an open breaker try one event now, because an operator has asked for a replay.
func (p *pacer) allowTry() { p.blind, p.openUntil = nil, time.Time{} }

// requestCheck starts a check if a delivery is waiting for one.
func (a *admission) requestCheck() {
	if a.shortage == needsCheck && !a.isChecking {
		a.isChecking = true
		a.group.Go(func() { a.grants <- grant{kind: checked, outcome: new(a.sender.checkReceiver(a.ctx, a.claim.Epoch))} })
	}
}

// finishCheck applies the outcome of a check, which may disable the webhook. A stop cancels the check, which then says
// nothing.
func (lp *loop) finishCheck(o outcome, now time.Time) {
	if lp.ctx.Err() != nil {
		return
	}
	p := lp.lane.pacer
	p.recordAnswer(o.err, now)
	if p.recordCheck(o, now); p.blind == nil {
		return
	}
	lp.lane.cursorDirty = true // for the failing time
	if p.isConfirmed {
		lp.lane.disableIfFailing(now)
		lp.status.notifyTransition(true, p.failingSince, o, now)
	}
}

// checkReceiver sends an OPTIONS request to the webhook's URL, and classifies the result like that of an attempt.
func (s *sender) checkReceiver(ctx context.Context, epoch int64) outcome {
	ctx, cancel := s.withTimeout(ctx)
	defer cancel()
	response, err := s.askOptions(ctx, epoch)
	if err != nil {
		return classifyError(ctx, s.secrets.HideError(err))
	}
	return s.classifyResponse(response)
}
