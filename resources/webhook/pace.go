package webhook

import (
	"net/http"
	"time"

	"golang.org/x/time/rate"

	"github.com/drm-cluster/drm/internal/times"
	"github.com/drm-cluster/drm/resources"
)

// failureCause is what a failed attempt is blamed on.
type failureCause int

const (
	causeEndpoint failureCause = iota // other events would fail too
	causeEvent                        // the receiver works, and has rejected this event
	causeEither
	causeThrottle // the receiver asks for fewer requests
)

// classifyFailure returns the cause of a failed attempt.
func (s *spec) classifyFailure(o outcome) failureCause {
	switch {
	case o.verdict == unsendable || o.directive == directiveAbort:
		return causeEvent
	case o.verdict != refused && o.status/100 != 2:
		return causeEndpoint
	}
	return s.classifyStatus(o.status)
}

// classifyStatus returns the cause of a failed attempt by its status, which is 0 if there was no answer.
func (s *spec) classifyStatus(status int) failureCause {
	switch status {
	case http.StatusTooManyRequests:
		return causeThrottle
	case http.StatusPaymentRequired, http.StatusForbidden:
		return causeEither
	case http.StatusNotFound, http.StatusGone:
		if s.urlTemplate == nil {
			return causeEndpoint
		}
	case http.StatusUnauthorized, http.StatusMethodNotAllowed, http.StatusProxyAuthRequired, http.StatusRequestTimeout,
		http.StatusMisdirectedRequest, http.StatusUpgradeRequired:
		return causeEndpoint
	}
	if status/100 == 4 || status/100 == 2 {
		return causeEvent
	}
	return causeEndpoint
}

// pacer decides when the next request may start. It combines the rate limit, the receiver's 429 and Retry-After, and the
// circuit breaker. An open breaker lets one attempt through at a time, with a pause after each.
type pacer struct {
	limiter *rate.Limiter // nil: none
	breaker breakerSpec

	pausedUntil time.Time // the receiver has asked for no request before this
	throttledAt time.Time // the first 429 since the last delivery

	failures     int       // failingSince the last delivery, whatever their cause
	failingSince time.Time // the first of those, under any holder

	inOutage         bool // the endpoint may be down: it has failed, and has neither taken nor rejected an event since
	endpointFailures int  // failures of the endpoint in that outage; they open the breaker
	openUntil        time.Time
	trialAt          time.Time // when the endpoint is tried in an outage, although no event is due
}

func newPacer(s *spec) pacer {
	p := pacer{breaker: s.Breaker}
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
		return resources.BreakerClosed
	case now.Before(p.openUntil):
		return resources.BreakerOpen
	}
	return resources.BreakerTrying
}

// nextAllowedAt returns when another attempt may begin while active are under way; never is true if one of those has to end
// first.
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

// recordStart counts an attempt.
func (p *pacer) recordStart(now time.Time) {
	if p.limiter != nil {
		p.limiter.AllowN(now, 1)
	}
}

// recordDelivery ends every failure and outage.
func (p *pacer) recordDelivery() {
	p.failures, p.failingSince, p.throttledAt = 0, time.Time{}, time.Time{}
	p.inOutage, p.endpointFailures = false, 0
}

// recordFailure takes in an attempt that was not delivered.
func (p *pacer) recordFailure(o outcome, cause failureCause, now time.Time) {
	p.pausedUntil = times.Later(p.pausedUntil, now.Add(o.retryAfter))
	switch cause {
	case causeThrottle:
		if p.throttle(o, now); p.pausedUntil.Sub(p.throttledAt) < time.Duration(p.breaker.OpenFor) {
			return // pacing counts as failing only when it lasts
		}
	case causeEvent:
		if o.status != 0 {
			p.inOutage, p.endpointFailures = false, 0
		}
	case causeEndpoint:
		p.endpointFailures++
		if o.status == http.StatusUnauthorized {
			p.endpointFailures = max(p.endpointFailures, p.breaker.Failures) // there were no other credentials, so no event will fare better
		}
		p.openUntil = now.Add(time.Duration(p.breaker.OpenFor))
		p.inOutage = true
	case causeEither:
		p.inOutage = true
	}
	p.failures++
	if p.failingSince.IsZero() {
		p.failingSince = now
	}
	p.scheduleTrial(now)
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
		pause = min(max(now.Sub(p.throttledAt)/2, minThrottleDelay), maxTrialInterval)
	}
	p.pausedUntil = times.Later(p.pausedUntil, now.Add(pause))
}

// limitInterval leaves at least so much between two attempts from now on.
func (p *pacer) limitInterval(interval time.Duration) {
	if p.limiter == nil || rate.Every(interval) < p.limiter.Limit() {
		p.limiter = rate.NewLimiter(rate.Every(interval), 1)
	}
}
