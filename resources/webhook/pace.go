package webhook

import (
	"net/http"
	"time"

	"golang.org/x/time/rate"

	"github.com/drm-cluster/drm/internal/times"
	"github.com/drm-cluster/drm/resources"
)

// cause is what a failed attempt is blamed on.
type cause int

const (
	causeEndpoint cause = iota // other events would fail too
	causeEvent                 // the receiver works, and has rejected this event
	causeEither
	causeThrottle // the receiver asks for fewer requests
)

// classifyFailure returns the cause of a failed attempt.
func (s *spec) classifyFailure(o outcome) cause {
	switch {
	case o.verdict == unfit || o.word == wordAbort:
		return causeEvent
	case o.verdict != refused && o.status/100 != 2:
		return causeEndpoint
	}
	return s.classifyStatus(o.status)
}

// classifyStatus returns the cause of a failed attempt by its status, which is 0 if there was no answer.
func (s *spec) classifyStatus(status int) cause {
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

// pace decides when the next request may start. It combines the rate limit, the receiver's 429 and Retry-After, and the
// circuit breaker. An open breaker lets one attempt through at a time, with a pause after each.
type pace struct {
	limit   *rate.Limiter // nil: none
	breaker breakerSpec

	rest      time.Time // the receiver has asked for no request before this
	throttled time.Time // the first 429 since the last delivery

	failures int       // since the last delivery, whatever their cause
	since    time.Time // the first of those, under any holder

	outage    bool // the endpoint may be down: it has failed, and has neither taken nor rejected an event since
	down      int  // failures of the endpoint in that outage; they open the breaker
	openUntil time.Time
	trial     time.Time // when the endpoint is tried in an outage, although no event is due
}

func newPace(s *spec) pace {
	p := pace{breaker: s.Breaker}
	if most := s.RateLimit.Rate.PerSecond(); most > 0 {
		p.limit = rate.NewLimiter(rate.Limit(most), s.RateLimit.Burst)
	}
	return p
}

// open reports whether the breaker is open.
func (p *pace) open() bool { return p.breaker.Failures > 0 && p.down >= p.breaker.Failures }

// state returns the breaker's state as metrics name it.
func (p *pace) state(now time.Time) string {
	switch {
	case !p.open():
		return resources.BreakerClosed
	case now.Before(p.openUntil):
		return resources.BreakerOpen
	}
	return resources.BreakerTrying
}

// next returns when another attempt may begin while active are under way; never is true if one of those has to end
// first.
func (p *pace) next(now time.Time, active int) (at time.Time, never bool) {
	at = p.rest
	if p.open() {
		if active > 0 {
			return at, true
		}
		at = times.Later(at, p.openUntil)
	}
	if p.limit != nil {
		if missing := 1 - p.limit.TokensAt(now); missing > 0 {
			at = times.Later(at, now.Add(time.Duration(missing/float64(p.limit.Limit())*float64(time.Second))+time.Microsecond))
		}
	}
	return at, false
}

// begun counts an attempt.
func (p *pace) begun(now time.Time) {
	if p.limit != nil {
		p.limit.AllowN(now, 1)
	}
}

// recordDelivery ends every failure and outage.
func (p *pace) recordDelivery() {
	p.failures, p.since, p.throttled = 0, time.Time{}, time.Time{}
	p.outage, p.down = false, 0
}

// recordFailure takes in an attempt that was not delivered.
func (p *pace) recordFailure(o outcome, why cause, now time.Time) {
	p.rest = times.Later(p.rest, now.Add(o.retryAfter))
	switch why {
	case causeThrottle:
		if p.throttle(o, now); p.rest.Sub(p.throttled) < time.Duration(p.breaker.OpenFor) {
			return // pacing counts as failing only when it lasts
		}
	case causeEvent:
		if o.status != 0 {
			p.outage, p.down = false, 0
		}
	case causeEndpoint:
		p.down++
		if o.status == http.StatusUnauthorized {
			p.down = max(p.down, p.breaker.Failures) // there were no other credentials, so no event will fare better
		}
		p.openUntil = now.Add(time.Duration(p.breaker.OpenFor))
		p.outage = true
	case causeEither:
		p.outage = true
	}
	p.failures++
	if p.since.IsZero() {
		p.since = now
	}
	p.plan(now)
}

// The shortest pauses after a 429 with and without Retry-After.
const (
	minRetryAfter    = 50 * time.Millisecond
	minThrottlePause = 500 * time.Millisecond
)

// throttle pauses all requests after a 429. Without Retry-After, the pause is half the time since the first 429.
func (p *pace) throttle(o outcome, now time.Time) {
	if p.throttled.IsZero() {
		p.throttled = now
	}
	pause := minRetryAfter
	if o.retryAfter == 0 {
		pause = min(max(now.Sub(p.throttled)/2, minThrottlePause), trialRarest)
	}
	p.rest = times.Later(p.rest, now.Add(pause))
}
