package tokens

import (
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/drm-cluster/drm/resources/internal/pacing"
)

// minRefusalDelay and maxRefusalDelay bound the backoff after a rejection.
const minRefusalDelay, maxRefusalDelay = 4 * time.Second, 5 * time.Minute

// The verdicts of a Rejection. An error matches at most one of them.
var (
	// ErrRefused matches errors in which the account's credentials were rejected. Kinds report it as auth_failed.
	ErrRefused = errors.New("the credentials were refused")
	// ErrMisconfigured matches rejections that blame the request or the client, such as invalid_client or a 404.
	ErrMisconfigured = errors.New("the token request is misconfigured")
	// ErrUnexplained matches rejections of a refresh that may concern the account or the client.
	ErrUnexplained = errors.New("the refresh was rejected, and drm can't tell whether the account or the client is at fault")
)

// ErrUnconfirmed matches the first refusal of a refresh token, in addition to its verdict. Providers refuse by mistake,
// and the refresh is repeated within seconds, so nobody is to be notified yet.
var ErrUnconfirmed = errors.New("the refusal is not confirmed")

// Rejection is a token endpoint's answer that an early retry won't change.
type Rejection struct {
	Verdict error // ErrRefused, ErrMisconfigured or ErrUnexplained
	Answer  error
	Remedy  string
}

func (r *Rejection) Error() string { return fmt.Sprintf("%v: %v; %s", r.Verdict, r.Answer, r.Remedy) }

// Unwrap returns the verdict and the answer.
func (r *Rejection) Unwrap() []error { return []error{r.Verdict, r.Answer} }

// IsRejection reports whether err matches one of the verdicts of a Rejection.
func IsRejection(err error) bool {
	return errors.Is(err, ErrRefused) || errors.Is(err, ErrMisconfigured) || errors.Is(err, ErrUnexplained)
}

// failures describes the attempts of one login since its last success.
type failures struct {
	err        error // of the last attempt
	count      int   // sets the delay of the next background refresh
	rejections int   // sets the delay after a rejection
	refusal    error // the last ErrRefused of a refresh, or else its first other Rejection, unless it is ErrUnconfirmed
	// isAnswerLost means that the server may have spent the refresh token for an answer that didn't arrive. Servers
	// accept a spent token only briefly.
	isAnswerLost bool
}

// attempt is the outcome of one login.
type attempt struct {
	Grant
	err          error
	inBackground bool
	wasSent      bool // a refresh has had a connection
	hasRotated   bool // the grant has a new refresh token
}

// mayHaveLostAnswer reports whether the server may have issued tokens that didn't arrive. A gateway answers 5xx for a
// server that it has lost.
func (a *attempt) mayHaveLostAnswer() bool {
	return a.wasSent && !a.hasRotated && !IsRejection(a.err) && (a.Status == 0 || a.Status >= http.StatusInternalServerError)
}

// newFailedResult returns the result that follows last after the attempt a has failed.
//
// A refresh is repeated in the background. That happens within seconds, and then ever less often, unless the failure
// has risked nothing and has a caller, who decides when to retry.
func newFailedResult(l *Login, last result, a *attempt) result {
	now, f := time.Now(), new(last.listFailures())
	next := result{token: last.token, expires: now.Add(a.RetryAfter), failures: f}
	if a.mayHaveLostAnswer() && !f.isAnswerLost {
		f.isAnswerLost, f.count = true, 0
	}
	delay := chooseDelay(2*minAheadDelay, f.count)
	switch f.err, f.count = a.err, f.count+1; {
	case IsRejection(a.err):
		delay = chooseDelay(minRefusalDelay, f.rejections)
		next.expires = now.Add(delay)
		f.recordRejection(l)
	case !a.inBackground && !f.isAnswerLost && f.rejections == 0:
		delay = pacing.Jitter(maxRefusalDelay, 2*maxRefusalDelay)
	}
	if next.err = f.err; l.RefreshToken != "" || a.inBackground {
		next.refreshAt = now.Add(max(delay, a.RetryAfter))
	}
	return next
}

// chooseDelay returns the delay that follows the given number of earlier ones.
func chooseDelay(initial time.Duration, earlier int) time.Duration {
	backoff := pacing.Backoff{Initial: initial, Max: maxRefusalDelay, Jitter: pacing.JitterEqual, Failures: earlier}
	return backoff.Next(0)
}

// recordRejection counts f.err, which is a rejection. The refusal of a refresh token needs a second one to confirm it.
func (f *failures) recordRejection(l *Login) {
	f.rejections, f.isAnswerLost = f.rejections+1, false
	switch {
	case l.RefreshToken == "":
	case f.rejections == 1:
		f.err = fmt.Errorf("%w%.0w", f.err, ErrUnconfirmed) // %.0w adds no text
	case f.refusal == nil || errors.Is(f.err, ErrRefused):
		f.refusal = f.err
	}
}
