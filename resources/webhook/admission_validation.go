package webhook

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// validation is the state of the CloudEvents validation handshake.
type validation struct {
	passed  bool      // the receiver accepts events, or the spec asks for no handshake
	pending bool      // the OPTIONS request is in flight
	err     error     // why the last handshake failed
	retryAt time.Time // when a failed handshake is repeated
}

var errNotValidated = errors.New("the receiver has not passed the validation handshake yet")

// checkValidation reports whether the receiver has passed validation. If not, it starts the handshake, or returns when
// the next one is due.
func (a *admission) checkValidation(now time.Time) (passed bool, wake time.Time) {
	v := &a.validation
	if v.passed || v.pending {
		return v.passed, time.Time{}
	}
	if now.Before(v.retryAt) {
		return false, v.retryAt
	}
	v.pending = true
	a.group.Go(func() {
		interval, err := a.sender.validate(a.claim.Held, a.claim.Epoch)
		a.grants <- grant{kind: validated, interval: interval, err: a.sender.secrets.HideError(err)}
	})
	return false, time.Time{}
}

// admitTest returns why a test event may not be sent, or nil. Test events bypass every limit except validation.
func (a *admission) admitTest() error {
	if a.validation.passed {
		return nil
	}
	return cmp.Or(a.validation.err, errNotValidated)
}

// validationErr returns why the last validation handshake failed, or nil.
func (a *admission) validationErr() error { return a.validation.err }

// The values of the spec's validate field.
const (
	validateNone    = "none"
	validateOptions = "options" // the handshake in section 4 of the CloudEvents webhook specification
)

// The headers of the validation handshake.
const (
	headerOrigin        = "Webhook-Request-Origin"
	headerAllowedOrigin = "Webhook-Allowed-Origin"
	headerAllowedRate   = "Webhook-Allowed-Rate" // requests per minute, or *
)

// setOriginHeader sets WebHook-Request-Origin if the spec uses validation and does not set that header itself.
func (s *sender) setOriginHeader(h http.Header) {
	if s.spec.Validate != validateNone && !s.spec.Target.Headers.Has(headerOrigin) {
		h.Set(headerOrigin, s.origin)
	}
}

// validate performs the validation handshake with an OPTIONS request. It returns the minimum interval between requests
// that the receiver allows, or 0 if it sets none.
func (s *sender) validate(ctx context.Context, epoch int64) (time.Duration, error) {
	ctx, cancel := s.withTimeout(ctx)
	defer cancel()
	own, err := s.spec.Target.Headers.Read()
	if err != nil {
		return 0, fmt.Errorf("validate receiver: %w", err)
	}
	origin := cmp.Or(own.Get(headerOrigin), s.origin)
	h, to := http.Header{}, s.spec.deliveries
	s.setCommonHeaders(h, "", epoch)
	if to.Headers = s.spec.listEventlessHeaders(); s.spec.urlVaries {
		to.URL = nil // the outline of the URL is called, which has no values of an event
	}
	response, err := s.ask(ctx, http.MethodOptions, &to, exprEnv{}, h)
	if err != nil {
		return 0, fmt.Errorf("validate receiver: %w", err)
	}
	allowed := response.Header.Get(headerAllowedOrigin)
	switch {
	case response.Status/100 != 2:
		return 0, fmt.Errorf("validate receiver: OPTIONS returned %d %s; a receiver without the validation handshake needs validate to be \"none\"",
			response.Status, http.StatusText(response.Status))
	case allowed != "*" && !strings.EqualFold(allowed, origin):
		return 0, fmt.Errorf("validate receiver: the receiver does not allow the origin %s (header %s)", origin, headerAllowedOrigin)
	}
	rate, err := strconv.Atoi(response.Header.Get(headerAllowedRate))
	if err != nil || rate < 1 {
		return 0, nil
	}
	return time.Minute / time.Duration(rate), nil
}
