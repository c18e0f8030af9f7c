package pipeline

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/pacing"
	"github.com/drm-cluster/drm/resources/internal/redisconn"
	"github.com/drm-cluster/drm/resources/internal/relink"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// Retry selects the delay before the next connection attempt.
type Retry int

// The delays, from the spec's reconnect field.
const (
	RetryBackoff   Retry = iota // growing with each consecutive failure
	RetryNow                    // none, for a planned renewal
	RetryRoutine                // the first of the backoff, after a server has ended a working connection as it usually does
	RetrySlow                   // 5 to 30 s: the server is restarting, busy, or objects to our behavior
	RetryMax                    // reconnect.max: an early retry is unlikely to help
	RetryAuth                   // growing up to reconnect.on_auth_failure
	RetryInNextRun              // this run can't go on, as after its claim was fenced
	RetryNever                  // not until the spec changes
)

// Failure describes why a poll, a request, a connection attempt or a connection ended, and how to retry.
type Failure struct {
	State    string // the state to report during the delay
	Retry    Retry
	MinDelay time.Duration // requested by the server
	// Suggested is the reconnection time that the server has set. It replaces the first delay of the backoff, and is
	// the minimum of the others.
	Suggested time.Duration
	Status    int           // HTTP status of the response, or 0
	Result    string        // for a connection attempt: one of metrics.ConnectResults
	Uptime    time.Duration // how long the connection was open; 0 if it never was
	// Renewed means that the rejected credentials have been replaced by different ones.
	Renewed bool
	// Progressed means that a poll got further than the last one, so its backoff starts again.
	Progressed bool
	Err        error
}

// NewFailure returns a Failure in the state backing_off, with a formatted error.
func NewFailure(retry Retry, format string, args ...any) *Failure {
	return &Failure{State: control.StateBackingOff, Retry: retry, Result: metrics.ConnectRejected, Err: fmt.Errorf(format, args...)}
}

// Error returns the text of f.Err.
func (f *Failure) Error() string { return f.Err.Error() }

// Unwrap returns f.Err.
func (f *Failure) Unwrap() error { return f.Err }

// IsTemporary reports whether a request got no response, or one that means "try later".
func (f *Failure) IsTemporary() bool {
	return f.Status == 0 || f.Status >= http.StatusInternalServerError || httpx.IsRateLimit(f.Status) ||
		f.Status == http.StatusRequestTimeout || f.Status == http.StatusTooEarly
}

// NextDelay advances backoff and returns the delay before the next attempt. f.Retry is not RetryNow,
// RetryInNextRun or RetryNever.
func (f *Failure) NextDelay(backoff *pacing.ReconnectDelays) time.Duration {
	if f.Retry == RetryRoutine {
		backoff.Reset()
	}
	d := backoff.Next(f.Uptime)
	switch f.Retry {
	case RetryBackoff, RetryRoutine:
		if f.Suggested > 0 && backoff.Failures == 1 {
			d = 0
		}
	case RetrySlow:
		d = max(d, pacing.Jitter(5*time.Second, 30*time.Second))
	case RetryMax:
		d = backoff.Long()
	case RetryAuth:
		d = backoff.Unauthorized()
	}
	d = max(d, pacing.Jitter(f.Suggested, f.Suggested+f.Suggested/4))
	if d < f.MinDelay { // many clients may have been given the same delay
		d = f.MinDelay + pacing.Jitter(0, backoff.Initial)
	}
	return d
}

// RejectCredentials marks f as a rejection of the resource's own credentials. Nothing else may be auth_failed, because
// platforms then ask their user to link the account again.
func (f *Failure) RejectCredentials() {
	f.State, f.Retry, f.Result = control.StateAuthFailed, RetryAuth, metrics.ConnectAuth
}

// ClassifyError returns the Failure for an error of the network, the egress guard, a token endpoint or a Redis server.
func ClassifyError(err error) *Failure {
	f := &Failure{State: control.StateBackingOff, Result: metrics.ConnectFailed, Err: err}
	switch code := redisconn.Code(err); {
	case errors.Is(err, tokens.ErrRefused), errors.Is(err, relink.ErrDeclared), redisconn.IsLogin(err), code == "NOPERM":
		f.RejectCredentials()
	case tokens.IsRejection(err):
		f.Retry, f.Result = RetryAuth, metrics.ConnectRejected
	case egress.IsBlocked(err):
		f.Retry, f.Result = RetryMax, metrics.ConnectBlocked
	case code == "WRONGTYPE":
		f.Retry, f.Result = RetryMax, metrics.ConnectRejected
	case code == "LOADING", code == "MASTERDOWN", code == "CLUSTERDOWN", code == "BUSY":
		f.Result = metrics.ConnectThrottled
	case code != "":
		f.Result = metrics.ConnectRejected
	case errors.Is(err, os.ErrDeadlineExceeded):
		f.State = control.StateSilent
	}
	return f
}

// Response is an HTTP response with an unexpected status.
type Response struct {
	Status     int
	Header     http.Header
	Body       []byte        // its beginning
	RetryAfter time.Duration // the delay that the headers request
	// Anonymous means that the request went to another origin and had no credentials, so the spec's may be valid.
	Anonymous bool
	// HasLogin means that the request had a token from a login. The caller replaces a refused token, and only the token
	// endpoint can then tell whether the account is alive.
	HasLogin bool
	Rules    relink.Rules // of the spec; they replace the guess from a 401 or 403
}

// ClassifyResponse returns the Failure for a response. action describes the request in the error message.
func ClassifyResponse(action string, r Response) *Failure {
	f := NewFailure(RetryBackoff, "%s: the server responded %d %s%s", action, r.Status, http.StatusText(r.Status), httpx.FormatServerMessage(r.Body))
	f.Status, f.MinDelay = r.Status, r.RetryAfter
	forbidden := r.Status == http.StatusForbidden
	denied := forbidden || r.Status == http.StatusUnauthorized
	switch location := r.Header.Get("Location"); {
	case !r.Anonymous && r.Rules.MatchResponse(r.Status, r.Header, r.Body):
		f.RejectCredentials()
		f.Err = fmt.Errorf("%w; %w", f.Err, relink.ErrDeclared)
	case forbidden && r.RetryAfter == 0 && bytes.Contains(bytes.ToLower(r.Body), []byte("rate limit")):
		f.Result, f.MinDelay = metrics.ConnectThrottled, time.Minute // some of GitHub's rate limit responses have no header
	case httpx.IsRateLimit(r.Status), r.Status == http.StatusServiceUnavailable, r.RetryAfter > 0 && r.Status != http.StatusUnauthorized:
		f.Result = metrics.ConnectThrottled
	case r.Anonymous:
		f.Err = fmt.Errorf("%w; the request went to this other origin, which does not receive headers and auth; to send them, make it the url", f.Err)
	case forbidden && strings.HasPrefix(r.Header.Get("Content-Type"), "text/html"): // an API would not explain in HTML
		f.Retry, f.Err = RetryAuth, fmt.Errorf("%w; that is a web page, so a proxy or firewall may refuse this node's address", f.Err)
	case denied && r.HasLogin:
		f.Retry, f.Err = RetryAuth, fmt.Errorf("%w; the token endpoint has not refused the account, so check the application's quota and "+
			"permissions, and how auth sends the token", f.Err)
	case denied && len(r.Rules) > 0:
		f.Retry, f.Err = RetryAuth, fmt.Errorf("%w; control doesn't mark that as auth_failed", f.Err)
	case denied:
		f.RejectCredentials()
		f.Err = fmt.Errorf("%w; see its url, headers and auth", f.Err)
	case r.Status == http.StatusNotFound: // a proxy answers that while a service is deployed
		f.Err = fmt.Errorf("%w; if that lasts, check the url", f.Err)
	case r.Status/100 == 3 && location != "":
		f.Retry, f.Err = RetryMax, fmt.Errorf("%w, to %s; put that address into the spec", f.Err, httpx.RedactURL(location))
	}
	return f
}
