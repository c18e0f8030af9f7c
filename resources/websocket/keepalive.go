package websocket

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources"
)

// keepalive makes the periodic request of keepalive_http for one connection.
type keepalive struct {
	session *session
	answer  any // of url_from, for this connection
	alarm   *alarm
	cancel  context.CancelFunc
	retries resources.Pauses
	failing time.Time // when the current series of failures began; zero after a success
}

func (s *session) startKeepalive() *keepalive {
	ctx, cancel := resources.WithCancel(s.ctx)
	k := &keepalive{session: s, answer: s.callers.answer, cancel: cancel}
	var first time.Duration // the session's age is unknown, unless url_from has just created it
	if s.spec.URLFrom != nil && !s.resumed {
		first = k.nextInterval()
	}
	k.alarm = setAlarm(first, func() time.Duration { return k.sendRequest(ctx) })
	return k
}

func (k *keepalive) stop() {
	if k != nil {
		k.cancel()
		k.alarm.stop()
	}
}

func (k *keepalive) nextInterval() time.Duration {
	interval := time.Duration(k.session.spec.Keepalive.Interval)
	return resources.Jitter(interval-interval/10, interval)
}

// sendRequest makes one request and returns the delay until the next, or 0 if there is none. When the session has
// probably expired it ends the connection, since servers may leave such a connection open and silent.
func (k *keepalive) sendRequest(ctx context.Context) time.Duration {
	s := k.session
	values := sendTerms{terms: terms{Data: s.greeting, Resume: s.memory.values()}, URLFrom: k.answer}
	_, why := s.callHTTP(ctx, "keepalive_http", &s.spec.Keepalive.call, cmp.Or(s.callers.keepalive, s.callers.url), values)
	switch {
	case ctx.Err() != nil:
		return 0
	case why == nil:
		if !k.failing.IsZero() {
			k.failing = time.Time{}
			s.buffer.Show(cluster.Condition{State: resources.StateConnected})
		}
		return k.nextInterval()
	case k.failing.IsZero():
		k.failing, k.retries = time.Now(), s.spec.Reconnect.Pauses(0)
	}
	interval := time.Duration(s.spec.Keepalive.Interval)
	delay := max(min(k.retries.Next(0), interval), why.atLeast, time.Millisecond)
	retry := why.isTemporary() || why.status == http.StatusUnauthorized && k.retries.Failures == 1 // with a new token
	if !retry || k.retries.Failures >= minAttempts && time.Since(k.failing) >= interval {
		if why.status == http.StatusNotFound { // here it refers to the session, not to the credentials
			why.state, why.pace = resources.StateBackingOff, paceBackoff
		}
		s.disconnect(why)
		return 0
	}
	s.logAt(slog.LevelWarn, "keepalive request failed", "retry_in", delay.Round(time.Millisecond), "err", why)
	s.buffer.Show(cluster.Condition{State: resources.StateConnected, Err: why, Attempts: k.retries.Failures, NextTry: time.Now().Add(delay)})
	return delay
}
