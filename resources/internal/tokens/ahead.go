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
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/pacing"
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
	warned   bool      // the last check has reported an error
}

// keptLogin holds the arguments of KeepFresh.
type keptLogin struct {
	id      any
	prepare func() (Login, error)
	isSinks bool // see AssignLoginsToSink
}

// KeepFresh refreshes a login in the background until Close, if it has a refresh token, even if Obtain is never called.
// prepare returns the login for the current values of its secrets. A second call with the same id does nothing.
func (c *Cache) KeepFresh(id any, prepare func() (Login, error)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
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
	c.ahead.logins = append(c.ahead.logins, keptLogin{id: id, prepare: prepare})
	c.scheduleCheck(c.ahead.earliest.Add(pacing.Jitter(0, min(time.Duration(openSchedules.Load())*firstCheckSpacing, maxFirstCheckSpread))))
}

// AssignLoginsToSink declares that the logins that KeepFresh has got so far are the sink's. Their refusal says nothing
// about the resource's own account.
func (c *Cache) AssignLoginsToSink() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ahead != nil {
		for i := range c.ahead.logins {
			c.ahead.logins[i].isSinks = true
		}
	}
}

// hastenRefresh makes the background refresh of a dropped access token due now. Only the token endpoint can tell
// whether the account is alive, and the resource's next request may be hours away.
func (c *Cache) hastenRefresh(token string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, r := range c.results {
		if r.token == token && r.failures == nil && !r.refreshAt.IsZero() {
			c.results[i].refreshAt = time.Now()
			c.scheduleCheck(time.Now().Add(minAheadDelay))
		}
	}
}

// chooseRefreshTime returns when to refresh after a grant whose access token is replaced at expires. That is at 40 to
// 50% of the refresh token's lifetime, which leaves time for retries. If the server doesn't state that lifetime, it is
// at 80 to 100% of the access token's, which a refresh token outlives.
func chooseRefreshTime(refreshLifetime time.Duration, expires time.Time) time.Time {
	latest := time.Until(expires)
	if refreshLifetime > 0 {
		latest = refreshLifetime / 2
	}
	return time.Now().Add(max(minAheadDelay, pacing.Jitter(latest/5*4, latest)))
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
	if c.closed {
		c.mu.Unlock()
		return
	}
	logins := s.logins
	s.at = time.Time{}
	c.mu.Unlock()
	var failure, refusal error
	for _, kept := range logins {
		f := c.refreshIfDue(kept.prepare).listFailures()
		if failure = cmp.Or(failure, f.err); !kept.isSinks {
			refusal = cmp.Or(refusal, f.refusal)
		}
	}
	if failure != nil {
		failure = fmt.Errorf("a background refresh of the token has failed: %w", c.Secrets.HideError(cmp.Or(refusal, failure)))
	}
	c.mu.Lock()
	s.warned = failure != nil
	isClosed := c.closed
	c.mu.Unlock()
	if c.OnCheck != nil && !isClosed && !fence.Ended(c.run) {
		c.OnCheck(failure, c.Secrets.HideError(refusal))
	}
}

// refreshIfDue refreshes a login if its time has come, by this or an earlier holder's schedule. It returns the login's
// result, and has scheduled the next check. The caller holds c.busy.
func (c *Cache) refreshIfDue(prepare func() (Login, error)) result {
	l, err := prepare()
	if err == nil && l.RefreshToken == "" {
		return result{}
	}
	last := c.findResult(l.Secret)
	if time.Now().Before(last.refreshAt) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.scheduleCheck(last.refreshAt)
		return last
	}
	var next result
	if err == nil {
		next, err = c.refreshInTurn(&l, last)
	}
	switch {
	case errors.Is(err, errOvertaken):
		return c.refreshIfDue(prepare)
	case errors.Is(err, errStopping):
		return last
	case err != nil:
		next = keepToken(newFailedResult(&l, last, &attempt{err: err, inBackground: true}), c.findResult(l.Secret))
	}
	c.setResult(l.Secret, next)
	if next.failures != nil && !fence.Ended(c.run) {
		c.record.batcher.Logger().Warn("a background refresh of the token has failed",
			"kind", c.record.key.Kind, "resource", c.record.key.ID, "err", c.Secrets.HideError(next.failures.err))
	}
	return next
}

var (
	errStopping  = errors.New("the run or its node is stopping")
	errOvertaken = errors.New("the run has logged in meanwhile")
)

// refreshInTurn returns the result that follows last: a former holder's if that is not due, or else that of a refresh.
// After an error no refresh was attempted.
func (c *Cache) refreshInTurn(l *Login, last result) (result, error) {
	turn, err := c.awaitBackgroundTurn(l, last)
	if err != nil {
		return result{}, err
	}
	defer turn.Cancel()
	ctx := limit.WithTimeout(c.run, refreshTimeout, context.DeadlineExceeded)
	defer ctx.Cancel()
	if err := c.synchronizeRecord(ctx); err != nil {
		return result{}, err
	}
	stored := c.findStoredResult(*l)
	isNew := stored.token != last.token
	if isNew && time.Now().Before(stored.refreshAt) && (last.failures == nil || stored.isUsable()) {
		return stored, nil
	}
	next := c.requestResult(ctx, l, last, turn, true)
	if isNew && stored.isUsable() {
		return keepToken(next, stored), nil
	}
	return keepToken(next, c.findResult(l.Secret)), nil
}

// keepToken returns the result of a background refresh. If that has failed, the access token of current stays in use
// while it is valid, unless the account's refusal is confirmed.
func keepToken(next, current result) result {
	if next.failures == nil || errors.Is(next.failures.refusal, ErrRefused) || !current.isUsable() {
		return next
	}
	current.refreshAt, current.failures = next.refreshAt, next.failures
	return current
}

// isStopping reports whether no background refresh may start any more. A drain's deadline would cancel the refresh, and
// lose the new refresh token. An urgent refresh risks nothing more, and would be too late for the next holder.
func (c *Cache) isStopping(isUrgent bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closed || c.hooks.IsLeaving() && !isUrgent
}

// awaitBackgroundTurn waits for a turn, after all other logins unless an answer was lost. It releases c.busy meanwhile,
// so that the run's own logins needn't wait as long. If one of them then has c.busy, it cancels the turn, for which that
// login may be waiting.
func (c *Cache) awaitBackgroundTurn(l *Login, last result) (*limit.Turn, error) {
	isUrgent := last.listFailures().isAnswerLost
	if c.isStopping(isUrgent) {
		return nil, errStopping
	}
	c.unlock()
	turn, err := c.awaitTurn(c.run, l, !isUrgent)
	select {
	case c.busy <- struct{}{}:
	default:
		turn.Cancel()
		c.busy <- struct{}{}
		err = errOvertaken
	}
	switch {
	case c.isStopping(isUrgent):
		err = errStopping
	case !c.findResult(l.Secret).refreshAt.Equal(last.refreshAt):
		err = errOvertaken
	}
	if err != nil {
		turn.Cancel()
		return nil, err
	}
	return turn, nil
}
