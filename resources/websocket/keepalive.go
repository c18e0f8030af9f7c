package websocket

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/pacing"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

// Bounds for a ping interval that the server requests. They equal those of ping.interval.
const (
	minPingInterval = 100 * time.Millisecond
	maxPingInterval = 24 * time.Hour
)

// pingInterval returns the interval that the server requested, or else ping.interval.
func (s *session) pingInterval() time.Duration {
	return cmp.Or(time.Duration(s.serverInterval.Load()), time.Duration(s.spec.Ping.Interval))
}

// updatePingInterval evaluates ping.interval_from on a message. The result is a duration such as "41s" or a number of
// milliseconds.
func (s *session) updatePingInterval(values exprEnv) {
	if s.spec.Ping.From.Empty() {
		return
	}
	value, err := s.spec.Ping.From.Eval(values)
	if err != nil || value == nil {
		return // the expression applies to only one message type
	}
	var d cluster.Duration
	text := fmt.Sprint(value)
	if ms, err := strconv.ParseFloat(text, 64); err == nil {
		d = cluster.Duration(ms * float64(time.Millisecond))
	} else if err := d.UnmarshalText([]byte(text)); err != nil {
		s.logExprError(fmt.Errorf("ping.interval_from: %w", err))
		return
	}
	s.serverInterval.Store(int64(min(max(time.Duration(d), minPingInterval), maxPingInterval)))
}

// chooseLifetime returns max_lifetime less a jitter of up to 10%, so that connections opened together are not renewed
// together. The result is less if a token of the connection ends sooner, because some servers then go quiet. That time
// has no jitter, or the next connection would get the same token.
func (s *session) chooseLifetime() time.Duration {
	most := time.Duration(s.spec.MaxLifetime)
	lifetime := pacing.Jitter(most-most/10, most)
	if end := s.httpClients.takeTokensEnd(); !end.IsZero() {
		return min(lifetime, max(time.Until(end), time.Duration(s.spec.Reconnect.Initial)))
	}
	return lifetime
}

// sendPing is the ping alarm's callback. It returns the delay until the next ping, or 0 after a write error.
func (s *session) sendPing() time.Duration {
	s.transport.pingedAfter.CompareAndSwap(0, int64(time.Since(s.openedAt)))
	if s.spec.Ping.Type == pingMessage {
		s.sendPingMessage()
	} else {
		// WriteControl allocates ten times as much, which would dominate on idle connections
		_ = s.write(websocket.PingMessage, nil)
	}
	if s.writeFailure.Load() != nil {
		return 0
	}
	return pipeline.AlignPing(s.pingInterval())
}

// sendPingMessage sends ping.message. The message counts against send_rate but does not wait for it, because a ping
// must be on time.
func (s *session) sendPingMessage() {
	text, err := s.renderMessage(s.spec.Ping.Message, exprEnv{Resume: s.resume.values()}, s.httpClients.lastURLResponse())
	if err != nil {
		s.abort(newFailure(pipeline.RetryBackoff, "ping: %w", err))
		return
	}
	if s.limiter != nil {
		s.limiter.Reserve()
	}
	_ = s.write(websocket.TextMessage, []byte(text)) // write records the error
}

// renew is the callback for max_lifetime. It closes the connection before the server does, and the next one is opened
// immediately.
func (s *session) renew() time.Duration {
	s.disconnect(newFailure(pipeline.RetryNow, "renewed: the connection reached max_lifetime, or the end of its token"))
	return 0
}

// disconnect ends the connection from an alarm, with a close frame.
func (s *session) disconnect(cause *failure) {
	s.cause.CompareAndSwap(nil, cause) // first, so that the server's echo of our close frame is not taken for the cause
	s.sendClose(s.spec.CloseOnHandover)
	s.abort(cause)
}

// keepalive makes the periodic request of keepalive_http for one connection.
type keepalive struct {
	session      *session
	urlResponse  any // from url_from, for this connection
	alarm        *alarm
	cancel       context.CancelFunc
	retries      pacing.ReconnectDelays
	failingSince time.Time // when the current series of failures began; zero after a success
}

// startKeepalive starts the periodic keepalive_http request for s.
func (s *session) startKeepalive() *keepalive {
	ctx, cancel := fence.WithCancel(s.ctx)
	k := &keepalive{session: s, urlResponse: s.httpClients.urlResponse, cancel: cancel}
	var first time.Duration // the session's age is unknown, unless url_from has just created it
	if s.spec.URLFrom != nil && !s.resumed {
		first = k.nextInterval()
	}
	k.alarm = startAlarm(ctx, first, func() time.Duration { return k.sendRequest(ctx) })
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
	return pacing.Jitter(interval-interval/10, interval)
}

// sendRequest makes one request and returns the delay until the next, or 0 if there is none. When the session has
// probably expired it ends the connection, since servers may leave such a connection open and silent.
func (k *keepalive) sendRequest(ctx context.Context) time.Duration {
	s := k.session
	f := s.newFiller(exprEnv{Data: s.greeting, Resume: s.resume.values()}, k.urlResponse)
	_, cause := s.callHTTP(ctx, "keepalive_http", &s.spec.Keepalive.httpCall, cmp.Or(s.httpClients.keepalive, s.httpClients.url), f)
	switch {
	case ctx.Err() != nil:
		return 0
	case cause == nil:
		if !k.failingSince.IsZero() {
			k.failingSince = time.Time{}
			s.showConnected(nil)
		}
		return k.nextInterval()
	case k.failingSince.IsZero():
		k.failingSince, k.retries = time.Now(), s.spec.Reconnect.Delays(0)
	}
	interval := time.Duration(s.spec.Keepalive.Interval)
	delay := max(min(k.retries.Next(0), interval), cause.MinDelay, time.Millisecond)
	retry := cause.IsTemporary() || cause.Status == http.StatusUnauthorized && k.retries.Failures == 1 // with a new token
	if !retry || k.retries.Failures >= minAttempts && time.Since(k.failingSince) >= interval {
		if cause.Status == http.StatusNotFound { // here it refers to the session, so on_auth_failure does not apply
			cause.Retry = pipeline.RetryBackoff
		}
		s.disconnect(cause)
		return 0
	}
	s.feed.Log(slog.LevelWarn, "keepalive request failed", "retry_in", delay.Round(time.Millisecond), "err", cause)
	s.showConnected(cause)
	return delay
}

// alarm calls a function repeatedly, after the delays that the function returns. An alarm is a runtime timer and needs
// no goroutine while it waits. Each call runs in its own goroutine, so a write to a peer that does not read blocks no
// other alarm.
type alarm struct {
	callback func() time.Duration // returns the delay until the next call, or 0 to stop

	mu      sync.Mutex
	timer   *time.Timer
	stopped bool
	active  sync.WaitGroup // counts a pending timer or its running function
}

// startAlarm returns an alarm that first calls callback after d. Each call waits for its turn at the CPU while ctx lasts.
func startAlarm(ctx context.Context, d time.Duration, callback func() time.Duration) *alarm {
	a := &alarm{callback: callback}
	a.active.Add(1)
	a.mu.Lock() // fire must not run before a.timer is set
	defer a.mu.Unlock()
	a.timer = limit.AfterFunc(ctx, d, a.fire)
	return a
}

// fire runs the callback and schedules its next call.
func (a *alarm) fire() {
	defer a.active.Done()
	next := a.callback()
	a.mu.Lock()
	defer a.mu.Unlock()
	if next > 0 && !a.stopped {
		a.active.Add(1)
		a.timer.Reset(next)
	}
}

// stop cancels the alarm and waits for a running callback to return. The caller must first unblock that callback.
func (a *alarm) stop() {
	if a == nil {
		return
	}
	a.mu.Lock()
	a.stopped = true
	if a.timer.Stop() {
		a.active.Done()
	}
	a.mu.Unlock()
	a.active.Wait()
}
