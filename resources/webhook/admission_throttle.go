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

// throttle tracks the receiver's health and computes the earliest time for the next request. It combines the rate
// limit, the receiver's 429 and Retry-After, and the circuit breaker. An open breaker allows one attempt at a time,
// with a delay after each.
type throttle struct {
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

func newThrottle(s *spec) throttle {
	th := throttle{
		breaker: s.Breaker, host: httpx.HostOf(s.URL.Outline),
		maxIdle: time.Duration(s.Disable.FailingFor) / 10, retriesDoubt: s.chooseDoubtPolicy() == doubtRetry,
	}
	if perSecond := s.RateLimit.Rate.PerSecond(); perSecond > 0 {
		th.limiter = rate.NewLimiter(rate.Limit(perSecond), s.RateLimit.Burst)
	}
	return th
}

// isOpen reports whether the breaker is open.
func (t *throttle) isOpen() bool {
	return t.breaker.Failures > 0 && t.endpointFailures >= t.breaker.Failures
}

// breakerState returns the breaker's state as metrics name it.
func (t *throttle) breakerState(now time.Time) string {
	switch {
	case !t.isOpen():
		return metrics.BreakerClosed
	case now.Before(t.openUntil):
		return metrics.BreakerOpen
	}
	return metrics.BreakerTrying
}

// nextAllowedAt returns the earliest time for another attempt while active requests are in flight. blocked is true if
// one of those has to end first.
func (t *throttle) nextAllowedAt(now time.Time, active int) (at time.Time, blocked bool) {
	at = t.pausedUntil
	if t.isOpen() {
		if active > 0 {
			return at, true
		}
		at = times.Later(at, t.openUntil)
	}
	if t.limiter != nil {
		if missing := 1 - t.limiter.TokensAt(now); missing > 0 {
			at = times.Later(at, now.Add(time.Duration(missing/float64(t.limiter.Limit())*float64(time.Second))+time.Microsecond))
		}
	}
	return at, false
}

// recordStart takes a token from the rate limiter for an attempt that starts at now.
func (t *throttle) recordStart(now time.Time) {
	if t.limiter != nil {
		t.limiter.AllowN(now, 1)
	}
}

// recordAnswer adds a request that ended with err to the streak of unanswered ones, or ends the streak.
func (t *throttle) recordAnswer(err error, now time.Time) {
	if errors.As(err, new(*httpclient.Error)) && !tokens.IsRejection(err) {
		t.unanswered.Add(t.host, err, now)
	} else {
		t.unanswered = stall.Streak{}
	}
}

// recordDelivery resets the failure count and closes the breaker.
func (t *throttle) recordDelivery() {
	t.failures, t.failedFor, t.failingSince, t.throttledAt, t.quotaAt = 0, 0, time.Time{}, time.Time{}, time.Time{}
	t.closeBreaker()
}

// closeBreaker ends the outage of the endpoint.
func (t *throttle) closeBreaker() {
	t.inOutage, t.endpointFailures, t.openedAt, t.blind = false, 0, time.Time{}, nil
}

// recordFailure updates the pause, the breaker and the failure count after a failed attempt.
func (t *throttle) recordFailure(o outcome, cause failureCause, now time.Time) {
	t.pausedUntil = times.Later(t.pausedUntil, now.Add(o.retryAfter))
	t.blind = nil
	switch cause {
	case causeThrottle:
		if t.throttle(o, now); t.pausedUntil.Sub(t.throttledAt) < time.Duration(t.breaker.OpenFor) {
			return // throttling counts as a failure only if it lasts
		}
		if t.quotaAt.IsZero() && (t.failingSince.IsZero() || now.Sub(t.failingSince) < time.Duration(t.breaker.OpenFor)) {
			t.quotaAt = t.pausedUntil
		}
	case causeEvent:
		if o.status != 0 {
			t.closeBreaker()
		}
	case causeEndpoint:
		t.endpointFailures++
		if o.status == http.StatusUnauthorized {
			// there are no other credentials, so every event would fail
			t.endpointFailures = max(t.endpointFailures, t.breaker.Failures)
		}
		t.inOutage = true
	case causeEither:
		t.inOutage = true
	}
	t.failures++
	t.countFailingTime(now)
	t.scheduleEarlyRetry(now)
	if cause == causeEndpoint && t.isOpen() {
		t.scheduleTry(o, now)
	}
}

// scheduleTry sets the next try of the open breaker, after an event has failed with o.
func (t *throttle) scheduleTry(o outcome, now time.Time) {
	if t.openUntil = t.earlyRetryAt; t.openedAt.IsZero() {
		t.openedAt, t.openUntil = now, now.Add(time.Duration(t.breaker.OpenFor))
	}
	if o.effect == inDoubt && !t.retriesDoubt {
		t.blind = &blindOutage{t.openedAt}
		t.openUntil = times.Later(t.openUntil, now.Add(min(now.Sub(t.openedAt)/3, maxBlindWait)))
	}
}

// countFailingTime adds the time since the last failure to failedFor. Nothing is known about a receiver while no event
// waits for it, so such a time counts only if it is short. A steady stream of events that fail without retries then
// still disables the webhook.
func (t *throttle) countFailingTime(now time.Time) {
	switch elapsed := now.Sub(t.countedAt); {
	case t.failingSince.IsZero():
		t.failingSince = now
	case !t.wasIdle || elapsed <= t.maxIdle:
		t.failedFor += elapsed
	}
	t.countedAt, t.wasIdle = now, false
}

// resumeOutage continues an outage in which an earlier run got no answer, and tests the endpoint immediately. This node
// may reach it, and the events would otherwise wait for hours of retry.schedule.
func (t *throttle) resumeOutage(now time.Time) {
	if !t.failingSince.IsZero() {
		t.failures, t.inOutage, t.earlyRetryAt = 1, true, now
	}
}

// The shortest pauses after a 429 with and without Retry-After.
const (
	minRetryAfter    = 50 * time.Millisecond
	minThrottleDelay = 500 * time.Millisecond
)

// throttle pauses all requests after a 429. Without Retry-After, the pause is half the time since the first 429.
func (t *throttle) throttle(o outcome, now time.Time) {
	if t.throttledAt.IsZero() {
		t.throttledAt = now
	}
	pause := minRetryAfter
	if o.retryAfter == 0 {
		pause = min(max(now.Sub(t.throttledAt)/2, minThrottleDelay), maxEarlyRetryInterval)
	}
	t.pausedUntil = times.Later(t.pausedUntil, now.Add(pause))
}

// limitInterval lowers the rate limit to one attempt per interval, unless it is already that strict.
func (t *throttle) limitInterval(interval time.Duration) {
	if t.limiter == nil || rate.Every(interval) < t.limiter.Limit() {
		t.limiter = rate.NewLimiter(rate.Every(interval), 1)
	}
}

// scheduleEarlyRetry sets the time of the next early retry, at least breaker.open_for after now.
func (t *throttle) scheduleEarlyRetry(now time.Time) {
	t.earlyRetryAt = now.Add(max(time.Duration(t.breaker.OpenFor), min(t.failedFor/10, maxEarlyRetryInterval)))
}
