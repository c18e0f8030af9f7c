package webhook

import (
	"cmp"
	"errors"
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
