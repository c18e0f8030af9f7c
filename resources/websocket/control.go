package websocket

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/pacing"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/relink"
)

// compileControl validates the control rules, and lists those with relink.Action.
func (s *spec) compileControl() error {
	var all relink.Rules
	var errs []error
	for i, c := range s.Control {
		if all = append(all, relink.Rule(c)); c.Do == relink.Action {
			s.relinks = append(s.relinks, relink.Rule(c))
		} else if slices.ContainsFunc([]string{"status", "headers", "event", "close_code", "login"}, c.When.Uses) {
			errs = append(errs, specs.Invalid(fmt.Sprintf("control[%d].when", i), "may use only data and resume, unless do is auth_failed"))
		}
	}
	return errors.Join(append(errs, all.Check())...)
}

// applyControlRules performs the actions of the control rules that match m. An error ends the connection.
func (s *session) applyControlRules(m received) error {
	for i, c := range s.spec.Control {
		matches, err := c.When.Eval(relink.Env{Data: m.values.Data, Resume: m.values.Resume})
		if err != nil && c.Do != relink.Action { // such a rule may be meant for responses
			s.logExprError(fmt.Errorf("evaluate control[%d].when: %w", i, err))
		}
		if matches {
			if err := s.applyControl(i, c.Do, m); err != nil {
				return err
			}
		}
	}
	return nil
}

// applyControl performs the action of control rule i for m. An error ends the connection.
func (s *session) applyControl(i int, do string, m received) error {
	switch do {
	case doResubscribe:
		if s.established && s.spec.hasSnapshot() {
			return s.reconnectToSubscribe(i, m)
		}
		s.scheduleResubscribe(fmt.Sprintf("control[%d]", i), m)
		return nil
	case doFatal:
		return newFailure(pipeline.RetryNever, "control[%d]: the server sent a message that the spec marks as fatal%s", i, quoteReason(m))
	case relink.Action:
		s.sendClose(s.spec.CloseOnHandover)
		return declaredFailure("the server sent a message" + quoteReason(m))
	case doNewToken:
		s.sendClose(s.spec.CloseOnHandover)
		return newFailure(pipeline.RetryBackoff, "control[%d]: the server has rejected the token%s", i, quoteReason(m)).withVerdict(tokenRejected)
	case doNewSession:
		s.resume.reset()
		s.sendClose(websocket.CloseNormalClosure)
		return newFailure(pipeline.RetryBackoff, "control[%d]: the server has ended the session%s", i, quoteReason(m)).withVerdict(tokenRejected)
	}
	if s.canOverlap() {
		cause := newFailure(pipeline.RetryNow, "control[%d]: the server requested a connection to another url", i)
		cause.keepOpen = true
		return cause
	}
	s.sendClose(s.spec.CloseOnHandover)
	cause := newFailure(pipeline.RetryBackoff, "control[%d]: the server requested a reconnect%s", i, quoteReason(m))
	if authWords.Match(m.data) {
		cause.token = tokenSuspect
	}
	return cause
}

// reconnectToSubscribe ends a connection on which m has ended a subscription, so that a snapshot follows the gap.
func (s *session) reconnectToSubscribe(rule int, m received) error {
	cause := newFailure(pipeline.RetryBackoff, "control[%d]: a new connection sends the subscriptions again%s", rule, quoteReason(m))
	s.openSubscriptionGap(cause)
	s.mustSubscribe = true
	s.sendClose(s.spec.CloseOnHandover)
	return cause
}

// resubscribeState tracks subscriptions that a control rule resends. They use the same backoff as reconnects. Otherwise
// a server that refuses a subscription would be flooded with retries, and might ban the client.
type resubscribeState struct {
	backoff    pacing.ReconnectDelays
	sentAt     time.Time // when the subscriptions were last sent
	dueAt      time.Time // when to resend them; zero if not scheduled
	acceptedAt time.Time // when they count as accepted unless the server objects; zero if they already do
}

// nextAt returns when resubscribeIfDue next has work to do, or the zero time. r may be nil.
func (r *resubscribeState) nextAt() time.Time {
	switch {
	case r == nil:
		return time.Time{}
	case r.dueAt.IsZero():
		return r.acceptedAt
	}
	return r.dueAt
}

// scheduleResubscribe schedules resending the subscriptions, and shows the server's message in the status. During the
// handshake it only makes sure that the subscriptions follow, which they otherwise don't after resume.send.
func (s *session) scheduleResubscribe(field string, m received) {
	if !s.established {
		s.mustSubscribe = true
		return
	}
	if s.resub == nil {
		s.resub = &resubscribeState{backoff: s.spec.Reconnect.Delays(0), sentAt: s.openedAt}
	}
	cause := fmt.Errorf("%s: the subscriptions will be sent again%s", field, quoteReason(m))
	s.openSubscriptionGap(cause)
	r := s.resub
	if !r.dueAt.IsZero() {
		return // another response to the same attempt
	}
	now := time.Now()
	r.dueAt = now.Add(r.backoff.Next(now.Sub(r.sentAt)))
	s.feed.Log(slog.LevelWarn, "subscription refused or ended", "retry_in", r.dueAt.Sub(now).Round(time.Millisecond), "err", cause)
	s.showConnected(cause)
}

// resubscribeIfDue resends the subscriptions when they are due, and clears the error once they count as accepted.
func (s *session) resubscribeIfDue() error {
	r := s.resub
	switch {
	case r.nextAt().IsZero() || time.Now().Before(r.nextAt()):
		return nil
	case r.dueAt.IsZero():
		r.acceptedAt = time.Time{}
		s.showConnected(nil)
		return nil
	}
	now := time.Now()
	r.dueAt, r.sentAt, s.gapEndsAt = time.Time{}, now, nil
	r.acceptedAt = times.Later(now.Add(r.backoff.Ceiling()), now.Add(5*time.Second))
	return s.subscribe()
}
