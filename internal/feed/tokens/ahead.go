package tokens

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/feed/drain"
	"github.com/drm-cluster/drm/internal/feed/sample"
	"github.com/drm-cluster/drm/resources"
)

const (
	// minAheadDelay is the least time before a background refresh, and the first delay after a failed one.
	minAheadDelay = time.Second
	// firstCheckSpacing spreads the first checks of runs that start together, over at most maxFirstCheckSpread.
	firstCheckSpacing, maxFirstCheckSpread = 100 * time.Millisecond, time.Minute
)

// openSchedules counts the schedules of this process that are not closed.
var openSchedules atomic.Int64

// schedule refreshes the logins of a Cache in the background, because servers expire refresh tokens that are not used.
// It has a goroutine only while its timer has fired. Cache.mu guards its fields.
type schedule struct {
	logins   []keptLogin
	timer    *time.Timer
	at       time.Time // when the timer fires; zero if it is not running
	earliest time.Time // no check runs before, because a former holder's last write may still arrive
	failures int       // consecutive checks that have failed
	warned   bool      // the last check has reported an error
}

// keptLogin holds the arguments of KeepFresh.
type keptLogin struct {
	id      any
	prepare func() (Login, error)
}

// KeepFresh refreshes a login in the background until Close, if it has a refresh token, even if Obtain is never called.
// prepare returns the login for the current values of its secrets. A second call with the same id does nothing.
func (c *Cache) KeepFresh(id any, prepare func() (Login, error)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed || sample.From(c.run) != nil {
		return
	}
	if c.ahead == nil {
		c.ahead = &schedule{earliest: time.Now().Add(minAheadDelay)}
		openSchedules.Add(1)
	}
	for _, kept := range c.ahead.logins {
		if kept.id == id {
			return
		}
	}
	c.ahead.logins = append(c.ahead.logins, keptLogin{id, prepare})
	c.scheduleCheck(c.ahead.earliest.Add(resources.Jitter(0, min(time.Duration(openSchedules.Load())*firstCheckSpacing, maxFirstCheckSpread))))
}

// chooseRefreshTime returns when to refresh after a grant whose access token is replaced at expires. That is at 40 to
// 50% of the refresh token's lifetime, which leaves time for retries. If the server doesn't state that lifetime, it is
// at 80 to 100% of the access token's, which a refresh token outlives.
func chooseRefreshTime(refreshLifetime time.Duration, expires time.Time) time.Time {
	latest := time.Until(expires)
	if refreshLifetime > 0 {
		latest = refreshLifetime / 2
	}
	return time.Now().Add(max(minAheadDelay, resources.Jitter(latest/5*4, latest)))
}

// scheduleCheck makes checkLogins run by at or schedule.earliest, whichever is later, unless at is zero. The caller
// holds c.mu.
func (c *Cache) scheduleCheck(at time.Time) {
	s := c.ahead
	if s == nil || at.IsZero() || !s.at.IsZero() && !at.Before(s.at) {
		return
	}
	if s.at = times.Later(at, s.earliest); s.timer == nil {
		s.timer = time.AfterFunc(time.Until(s.at), c.checkLogins)
	} else {
		s.timer.Reset(time.Until(s.at))
	}
}

// stopSchedule keeps further background refreshes from starting.
func (c *Cache) stopSchedule() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ahead != nil {
		c.ahead.timer.Stop()
		openSchedules.Add(-1)
	}
	c.ahead, c.closed = nil, true
}

// checkLogins refreshes the logins that are due, and schedules the next check. It holds c.busy, for which Close waits,
// except while a login waits for its turn.
func (c *Cache) checkLogins() {
	limit.PaceStep(c.run)
	if c.lock(c.run) != nil {
		return
	}
	defer c.unlock()
	c.mu.Lock()
	s := c.ahead
	if c.isStopping() {
		c.mu.Unlock()
		return
	}
	logins := s.logins
	backoff := resources.Backoff{Initial: 2 * minAheadDelay, Max: maxRefusalDelay, Jitter: resources.JitterEqual, Failures: s.failures}
	s.at = time.Time{}
	c.mu.Unlock()
	var retryAt time.Time
	var failure error
	for _, kept := range logins {
		notBefore, err := c.refreshIfDue(kept.prepare)
		if errors.Is(err, errStopping) {
			return
		}
		if err == nil || resources.Ended(c.run) {
			continue
		}
		err = c.Secrets.HideError(err)
		failure = cmp.Or(failure, fmt.Errorf("a background refresh of the token has failed: %w", err))
		if book := c.record.book; book != nil {
			book.Logger().Warn("a background refresh of the token has failed", "kind", c.record.key.Kind, "resource", c.record.key.ID, "err", err)
		}
		if !errors.Is(err, ErrRefused) {
			retryAt = time.Now().Add(max(backoff.Next(0), time.Until(notBefore), time.Until(retryAt)))
		}
	}
	if c.OnCheck != nil && !resources.Ended(c.run) {
		c.OnCheck(failure)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	s.warned = failure != nil
	if s.failures = backoff.Failures; retryAt.IsZero() {
		s.failures = 0
	}
	c.scheduleCheck(retryAt)
}

// refreshIfDue refreshes a login if its time has come, by this or an earlier holder's schedule. After an error, the
// server wants no request before notBefore. Only ErrRefused replaces the access token, so that the next Obtain reports
// it; after other errors the token stays in use.
func (c *Cache) refreshIfDue(prepare func() (Login, error)) (notBefore time.Time, err error) {
	l, err := prepare()
	if err != nil || l.RefreshToken == "" {
		return notBefore, err
	}
	last := c.findResult(l.Secret)
	if errors.Is(last.err, ErrRefused) || time.Now().Before(last.refreshAt) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.scheduleCheck(last.refreshAt)
		if c.ahead != nil && c.ahead.warned {
			return last.refreshAt, last.err // the warning stays until the login succeeds
		}
		return notBefore, nil
	}
	turn, wasBusy, err := c.awaitBackgroundTurn(&l)
	if err != nil {
		return notBefore, err
	}
	if wasBusy || !c.findResult(l.Secret).refreshAt.Equal(last.refreshAt) { // the run has logged in meanwhile
		turn.Cancel()
		return c.refreshIfDue(prepare)
	}
	defer turn.Cancel()
	ctx := limit.WithTimeout(c.run, refreshTimeout, context.DeadlineExceeded)
	defer ctx.Cancel()
	if err := c.synchronizeRecord(ctx); err != nil {
		return notBefore, err
	}
	next := c.findStoredResult(l)
	if next.token == last.token || !time.Now().Before(next.refreshAt) {
		next = c.requestResult(ctx, l, last, turn)
	}
	if next.err == nil || errors.Is(next.err, ErrRefused) {
		c.setResult(l.Secret, next)
	}
	return next.expires, next.err
}

var errStopping = errors.New("the run or its node is stopping")

// isStopping reports whether no background refresh may start any more. A drain's deadline would cancel the refresh, and
// lose the new refresh token. The caller holds c.mu.
func (c *Cache) isStopping() bool { return c.closed || drain.HasBegun(c.run) }

// awaitBackgroundTurn waits for a turn after all other logins, and releases c.busy meanwhile, so that the run's own
// logins needn't wait as long. If one of them then has c.busy, it cancels the turn, for which that login may be
// waiting, and reports wasBusy.
func (c *Cache) awaitBackgroundTurn(l *Login) (turn *limit.Turn, wasBusy bool, err error) {
	c.unlock()
	turn, err = c.awaitTurn(c.run, l, true)
	select {
	case c.busy <- struct{}{}:
	default:
		turn.Cancel()
		c.busy <- struct{}{}
		wasBusy = true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isStopping() {
		turn.Cancel()
		return nil, false, errStopping
	}
	return turn, wasBusy, err
}
