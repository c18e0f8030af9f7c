package websocket

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/resources"
)

// retryPolicy determines the delay before the next connection attempt.
type retryPolicy int

const (
	retryBackoff retryPolicy = iota // full jitter, growing with each consecutive failure
	retryNow                        // no delay, for a planned renewal
	retrySlow                       // 5 to 30 s: the server is restarting, busy, or objects to our behavior
	retryMax                        // reconnect.max: an early retry is unlikely to help
	retryAuth                       // growing up to reconnect.on_auth_failure
	retryNever                      // not until the spec changes
)

// failure describes why a connection attempt or a connection ended, and how to retry.
type failure struct {
	state    string // the state to report during the backoff
	policy   retryPolicy
	minDelay time.Duration // requested by the server
	status   int           // HTTP status of the response, or 0
	result   string        // for a connection attempt: one of resources.ConnectResults
	keepOpen bool          // the connection stays open until its replacement is
	uptime   time.Duration // how long the connection was open; 0 if it never was
	token    tokenVerdict
	err      error
}

// minAttempts is how often a request is tried before temporary failures lead to a fallback.
const minAttempts = 3

// isTemporary reports whether a request got no response, or one that means "try later".
func (f *failure) isTemporary() bool {
	return f.status == 0 || f.status >= http.StatusInternalServerError || resources.TooMany(f.status) ||
		f.status == http.StatusRequestTimeout || f.status == http.StatusTooEarly
}

// Error returns the text of f.err.
func (f *failure) Error() string { return f.err.Error() }

// Unwrap returns f.err.
func (f *failure) Unwrap() error { return f.err }

// newFailure returns a failure in state backing_off with the given policy and a formatted error.
func newFailure(p retryPolicy, format string, args ...any) *failure {
	return &failure{state: resources.StateBackingOff, policy: p, err: fmt.Errorf(format, args...)}
}

// closePolicy returns the retry policy for a close code from the server (RFC 6455, section 7.4). The spec's close_codes
// take precedence. A protocol violation (1002, 1003, 1007, 1009, 1010) will probably recur, so it gets the longest
// delay.
func (s *spec) closePolicy(code int) retryPolicy {
	switch {
	case slices.Contains(s.CloseCodes.Fatal, code):
		return retryNever
	case slices.Contains(s.CloseCodes.Slow, code):
		return retrySlow
	}
	switch code {
	case 1002, 1003, 1007, 1009, 1010:
		return retryMax
	}
	return retryBackoff
}

// retryDelay advances backoff and returns the delay before the next attempt.
func (f *failure) retryDelay(backoff *resources.Pauses) time.Duration {
	d := backoff.Next(f.uptime)
	switch f.policy {
	case retryNow:
		backoff.Reset()
		return 0
	case retrySlow:
		d = max(d, resources.Jitter(5*time.Second, 30*time.Second))
	case retryMax:
		d = backoff.Long()
	case retryAuth:
		d = backoff.Unauthorized()
	}
	if d < f.minDelay {
		d = f.minDelay + resources.Jitter(0, backoff.Initial)
	}
	return d
}

// classifyError converts the error that ended reading into a failure. For a close code in close_codes.no_resume, it
// also discards the resume state.
func (s *session) classifyError(err error) *failure {
	var own *failure
	var closed *websocket.CloseError
	switch cause, writeFailure := s.cause.Load(), s.writeFailure.Load(); {
	case cause != nil:
		return cause
	case errors.As(err, &own):
		return own
	case errors.As(err, &closed) && closed.Code != websocket.CloseAbnormalClosure:
		if slices.Contains(s.spec.CloseCodes.NoResume, closed.Code) {
			s.resume.reset()
		}
		detail := fmt.Sprintf("with code %d %q", closed.Code, closed.Text)
		if closed.Code == websocket.CloseNoStatusReceived {
			detail = "without a code"
		}
		return newFailure(s.spec.closePolicy(closed.Code), "closed by the server %s", detail).withVerdict(s.classifyClose(closed))
	case errors.Is(err, websocket.ErrReadLimit):
		s.meter.Drop(Kind, resources.DropTooBig, 1)
		return newFailure(retryMax, "received a message of more than %d bytes; see max_message_size and max_decompressed_size",
			s.spec.messageLimit())
	case writeFailure != nil:
		return writeFailure
	case closed != nil, errors.Is(err, io.EOF): // EOF without a close frame, from the library or from awaitByte
		return newFailure(retryBackoff, "connection lost: the server closed it without a close frame")
	case isTimeout(err) && !s.transport.inGrace():
		return s.silenceFailure()
	}
	return newFailure(retryBackoff, "connection lost: %w", err)
}

// silenceFailure returns the failure for an expired read deadline, naming the timeout that caused it.
func (s *session) silenceFailure() *failure {
	cause := newFailure(retryBackoff, "silent: no data or pong arrived in time (ping.interval, ping.timeout)")
	if idle := time.Duration(s.spec.IdleTimeout); idle > 0 && time.Since(times.Later(s.heardAt, s.waitingSince)) >= idle {
		cause = newFailure(retryBackoff, "silent: no message for %s (idle_timeout)", idle)
	}
	cause.state = resources.StateSilent
	return cause
}
