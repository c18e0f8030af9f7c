package webhook

import (
	"net/http"
	"time"

	"github.com/drm-cluster/drm/metrics"
)

// effect is what an attempt has done at the receiver, as far as the sender knows.
type effect int

const (
	notSent    effect = iota // the receiver certainly has no complete request
	delivered                // the response accepted the event
	refused                  // the response did not accept the event
	inDoubt                  // the receiver may have received and processed the event
	unsendable               // no request can be built for this event until the spec changes
)

// directive is an instruction from the receiver, in addition to accepting or refusing an event.
type directive int

const (
	directiveNone    directive = iota
	directiveDisable           // send nothing until the spec is put again
	directiveAbort             // don't retry this event
)

// outcome is the result of one attempt.
type outcome struct {
	effect     effect
	status     int           // 0 if there was no response
	retryAfter time.Duration // from Retry-After, or 0; at most retry.retry_after_max
	directive  directive
	err        error  // why the event was not delivered; contains no secrets and no query
	body       string // the start of the response to a failed attempt or a test
	duration   time.Duration
	hungUp     bool // the receiver closed the connection without a response
}

// metricLabel returns the result label of the attempt in metrics.
func (o outcome) metricLabel() string {
	switch {
	case o.effect == inDoubt:
		return metrics.AttemptInDoubt
	case o.status == 0:
		return metrics.AttemptNotSent
	}
	return metrics.StatusResult(o.status)
}

// failureCause classifies a failed attempt by whether the endpoint or the event is at fault.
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
	case o.effect == unsendable || o.directive == directiveAbort:
		return causeEvent
	case o.effect != refused && o.status/100 != 2:
		return causeEndpoint
	}
	return s.classifyStatus(o.status)
}

// classifyStatus returns the cause of a failed attempt by its HTTP status, which is 0 if there was no response.
func (s *spec) classifyStatus(status int) failureCause {
	switch status {
	case http.StatusTooManyRequests:
		return causeThrottle
	case http.StatusPaymentRequired, http.StatusForbidden:
		return causeEither
	case http.StatusNotFound, http.StatusGone:
		if !s.urlVaries {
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

// chooseDoubtPolicy returns the policy for events in doubt that follows from the fields delivery and in_doubt.
func (s *spec) chooseDoubtPolicy() string {
	switch {
	case s.Delivery == modeAtLeast:
		return doubtRetry
	case s.Delivery == modeOnce && s.InDoubt == doubtRetry:
		return doubtHold
	}
	return s.InDoubt
}
