package polling

import (
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

// Trouble is a retryable poll failure. The Loop reports it and backs off.
type Trouble struct {
	State string        // the state to report
	Asked time.Duration // see Answer.Asked
	Err   error

	Answer *Answer // the response, if its status was rejected
	// Progressed means that the poll got further than the last one, so the backoff starts again.
	Progressed bool
}

// Error returns the message of t.Err.
func (t *Trouble) Error() string { return t.Err.Error() }

// Unwrap returns t.Err.
func (t *Trouble) Unwrap() error { return t.Err }

// newTrouble returns a *Trouble with the state backing_off and a formatted error.
func newTrouble(format string, args ...any) *Trouble {
	return &Trouble{State: control.StateBackingOff, Err: fmt.Errorf(format, args...)}
}

// toTrouble returns the *Trouble for a failure. Unlike a connection, a poll has a state for a requested delay.
func toTrouble(f *pipeline.Failure) *Trouble {
	t := &Trouble{State: f.State, Asked: f.MinDelay, Err: f}
	if f.Result == metrics.ConnectThrottled && (f.MinDelay > 0 || httpx.TooMany(f.Status)) {
		t.State = control.StateThrottled
	}
	return t
}

// classify returns the failure that t was made from. For one that a kind has made, it returns an ordinary failure.
func (t *Trouble) classify() *pipeline.Failure {
	if f, ok := errors.AsType[*pipeline.Failure](t.Err); ok {
		return f
	}
	f := pipeline.NewFailure(pipeline.RetryBackoff, "%w", t.Err)
	if t.State == control.StateAuthFailed {
		f.Retry = pipeline.RetryAuth
	}
	return f
}

// rejectStatus returns the *Trouble for a response with an unexpected status. bare means that the request was
// redirected to another origin and carried no credentials.
func (l *Loop) rejectStatus(a *Answer, bare bool, body []byte) *Trouble {
	f := pipeline.ClassifyResponse("poll "+l.spec.Secrets.RedactURL(a.URL.String()),
		pipeline.Response{
			Status: a.Status, Header: a.Header, Body: body, Asked: a.Asked,
			Anonymous: bare, HasLogin: l.spec.Auth.NeedsToken(), Rules: l.rules,
		})
	if a.Status == http.StatusNotModified {
		f.Err = fmt.Errorf("%w, although the request was not conditional", f.Err)
	}
	t := toTrouble(f)
	a.Body, t.Answer = body, a
	return t
}
