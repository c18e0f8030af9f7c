package webhook

import (
	"errors"
	"net/http"
	"time"

	"golang.org/x/time/rate"

	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// pacer tracks the receiver's health and computes the earliest time for the next request. It combines the rate limit,
// the receiver's 429 and Retry-After, and the circuit breaker. An open breaker allows one attempt at a time, with a
// delay after each.
type pacer struct {
	limiter      *rate.Limiter // optional
	breaker      breakerSpec
	maxIdle      time.Duration // see countFailingTime
	retriesDoubt bool          // an event in doubt is sent again, so that a try can't cost it

	pausedUntil time.Time // the receiver has asked for no request before this time
	throttledAt time.Time // the first 429 since the last delivery
	quotaAt     time.Time // see cursor.QuotaAt

	failures     int           // failed attempts since the last delivery, whatever their cause
	failingSince time.Time     // the first of those, possibly under an earlier holder
	failedFor    time.Duration // the part of the time from then until countedAt in which the receiver was failing
	countedAt    time.Time     // the last failure, or the start of the run
	wasIdle      bool          // since countedAt, there was a time with nothing to send or to retry

	host       string       // of the receiver
	unanswered stall.Streak // of this run's requests

	inOutage            bool // the endpoint has failed, and has neither accepted nor rejected an event since
	endpointFailures    int  // failures of the endpoint in that outage; they open the breaker
	openedAt, openUntil time.Time
	earlyRetryAt        time.Time // when to test the endpoint in an outage, even if no event is due

	blind *blindOutage // nil unless the breaker is open and its last try has ended in doubt
}

// blindOutage is an outage in which each try of the open breaker costs an event, because it ends in doubt. The next try
// follows after a third of the outage so far, and at most maxBlindWait. The cursor stores the outage, because a new
// holder would otherwise spend breaker.failures events on finding it.
type blindOutage struct {
	OpenedAt time.Time `json:"opened"` // when the breaker opened
}

const maxBlindWait = time.Hour

func newPacer(s *spec) pacer {
	p := pacer{
		breaker: s.Breaker, host: httpx.HostOf(s.URL.Outline),
		maxIdle: time.Duration(s.Disable.FailingFor) / 10, retriesDoubt: s.chooseDoubtPolicy() == doubtRetry,
	}
	if perSecond := s.RateLimit.Rate.PerSecond(); perSecond > 0 {
		p.limiter = rate.NewLimiter(rate.Limit(perSecond), s.RateLimit.Burst)
	}
	return p
}

// isOpen reports whether the breaker is open.
func (p *pacer) isOpen() bool {
	return p.breaker.Failures > 0 && p.endpointFailures >= p.breaker.Failures
}

// breakerState returns the breaker's state as metrics name it.
func (p *pacer) breakerState(now time.Time) string {
	switch {
	case !p.isOpen():
		return metrics.BreakerClosed
	case now.Before(p.openUntil):
		return metrics.BreakerOpen
	}
	return metrics.BreakerTrying
}

// nextAllowedAt returns the earliest time for another attempt while active requests are in flight. blocked is true if
// one of those has to end first.
func (p *pacer) nextAllowedAt(now time.Time, active int) (at time.Time, blocked bool) {
	at = p.pausedUntil
	if p.isOpen() {
		if active > 0 {
			return at, true
		}
		at = times.Later(at, p.openUntil)
	}
	if p.limiter != nil {
		if missing := 1 - p.limiter.TokensAt(now); missing > 0 {
			at = times.Later(at, now.Add(time.Duration(missing/float64(p.limiter.Limit())*float64(time.Second))+time.Microsecond))
		}
	}
	return at, false
}

// recordStart takes a token from the rate limiter for an attempt that starts at now.
func (p *pacer) recordStart(now time.Time) {
	if p.limiter != nil {
		p.limiter.AllowN(now, 1)
	}
}

// recordAnswer adds a request that ended with err to the streak of unanswered ones, or ends the streak.
func (p *pacer) recordAnswer(err error, now time.Time) {
	if errors.As(err, new(*httpclient.Error)) && !tokens.IsRejection(err) {
		p.unanswered.Add(p.host, err, now)
	} else {
		p.unanswered = stall.Streak{}
	}
}

// recordDelivery resets the failure count and closes the breaker.
func (p *pacer) recordDelivery() {
	p.failures, p.failedFor, p.failingSince, p.throttledAt, p.quotaAt = 0, 0, time.Time{}, time.Time{}, time.Time{}
	p.closeBreaker()
}

// closeBreaker ends the outage of the endpoint.
func (p *pacer) closeBreaker() {
	p.inOutage, p.endpointFailures, p.openedAt, p.blind = false, 0, time.Time{}, nil
}

// recordFailure updates the pause, the breaker and the failure count after a failed attempt.
func (p *pacer) recordFailure(o outcome, cause failureCause, now time.Time) {
	p.pausedUntil = times.Later(p.pausedUntil, now.Add(o.retryAfter))
	p.blind = nil
	switch cause {
	case causeThrottle:
		if p.throttle(o, now); p.pausedUntil.Sub(p.throttledAt) < time.Duration(p.breaker.OpenFor) {
			return // throttling counts as a failure only if it lasts
		}
		if p.quotaAt.IsZero() && (p.failingSince.IsZero() || now.Sub(p.failingSince) < time.Duration(p.breaker.OpenFor)) {
			p.quotaAt = p.pausedUntil
		}
	case causeEvent:
		if o.status != 0 {
			p.closeBreaker()
		}
	case causeEndpoint:
		p.endpointFailures++
		if o.status == http.StatusUnauthorized {
			// there are no other credentials, so every event would fail
			p.endpointFailures = max(p.endpointFailures, p.breaker.Failures)
		}
		p.inOutage = true
	case causeEither:
		p.inOutage = true
	}
	p.failures++
	p.countFailingTime(now)
	p.scheduleEarlyRetry(now)
	if cause == causeEndpoint && p.isOpen() {
		p.scheduleTry(o, now)
	}
}

// scheduleTry sets the next try of the open breaker, after an event has failed with o.
func (p *pacer) scheduleTry(o outcome, now time.Time) {
	if p.openUntil = p.earlyRetryAt; p.openedAt.IsZero() {
		p.openedAt, p.openUntil = now, now.Add(time.Duration(p.breaker.OpenFor))
	}
	if o.verdict == inDoubt && !p.retriesDoubt {
		p.blind = &blindOutage{p.openedAt}
		p.openUntil = times.Later(p.openUntil, now.Add(min(now.Sub(p.openedAt)/3, maxBlindWait)))
	}
}

// countFailingTime adds the time since the last failure to failedFor. Nothing is known about a receiver while no event
// waits for it, so such a time counts only if it is short. A steady stream of events that fail without retries then
// still disables the webhook.
func (p *pacer) countFailingTime(now time.Time) {
	switch elapsed := now.Sub(p.countedAt); {
	case p.failingSince.IsZero():
		p.failingSince = now
	case !p.wasIdle || elapsed <= p.maxIdle:
		p.failedFor += elapsed
	}
	p.countedAt, p.wasIdle = now, false
}

// resumeOutage continues an outage in which an earlier run got no answer, and tests the endpoint immediately. This node
// may reach it, and the events would otherwise wait for hours of retry.schedule.
func (p *pacer) resumeOutage(now time.Time) {
	if !p.failingSince.IsZero() {
		p.failures, p.inOutage, p.earlyRetryAt = 1, true, now
	}
}

// The shortest pauses after a 429 with and without Retry-After.
const (
	minRetryAfter    = 50 * time.Millisecond
	minThrottleDelay = 500 * time.Millisecond
)

// throttle pauses all requests after a 429. Without Retry-After, the pause is half the time since the first 429.
func (p *pacer) throttle(o outcome, now time.Time) {
	if p.throttledAt.IsZero() {
		p.throttledAt = now
	}
	pause := minRetryAfter
	if o.retryAfter == 0 {
		pause = min(max(now.Sub(p.throttledAt)/2, minThrottleDelay), maxEarlyRetryInterval)
	}
	p.pausedUntil = times.Later(p.pausedUntil, now.Add(pause))
}

// limitInterval lowers the rate limit to one attempt per interval, unless it is already that strict.
func (p *pacer) limitInterval(interval time.Duration) {
	if p.limiter == nil || rate.Every(interval) < p.limiter.Limit() {
		p.limiter = rate.NewLimiter(rate.Every(interval), 1)
	}
}

// scheduleEarlyRetry sets the time of the next early retry, at least breaker.open_for after now.
func (p *pacer) scheduleEarlyRetry(now time.Time) {
	p.earlyRetryAt = now.Add(max(time.Duration(p.breaker.OpenFor), min(p.failedFor/10, maxEarlyRetryInterval)))
}
