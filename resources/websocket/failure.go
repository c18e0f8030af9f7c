package websocket

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/internal/times"
	"github.com/drm-cluster/drm/resources"
)

// retryPolicy is how soon to connect again.
type retryPolicy int

const (
	retryBackoff retryPolicy = iota // full jitter, growing with each failure in a row
	retryNow                        // a renewal that we wanted
	retrySlow                       // 5 to 30 s: the other side restarts, is busy, or dislikes what we do
	retryMax                        // reconnect.max: trying again will hardly help
	retryAuth                       // growing up to reconnect.on_auth_failure
	retryNever                      // not until the spec changes
)

// failure says why an attempt or a connection is over, and what follows from it.
type failure struct {
	state    string // to report while waiting
	policy   retryPolicy
	minDelay time.Duration // the other side asked for it
	status   int           // that an HTTP server answered with
	result   string        // of an attempt to connect: one of resources.ConnectResults
	keepOpen bool          // it is open still, until the next connection is
	uptime   time.Duration // for how long the connection was open; 0: it never was
	token    tokenVerdict
	err      error
}

// minAttempts is how often a request is tried before temporary failures lead to a fallback.
const minAttempts = 3

// isTemporary reports whether a request got no answer, or one that means "try later".
func (e *failure) isTemporary() bool {
	return e.status == 0 || e.status >= http.StatusInternalServerError || resources.TooMany(e.status) ||
		e.status == http.StatusRequestTimeout || e.status == http.StatusTooEarly
}

// Error tells why.
func (e *failure) Error() string { return e.err.Error() }

// Unwrap returns why.
func (e *failure) Unwrap() error { return e.err }

func newFailure(p retryPolicy, format string, args ...any) *failure {
	return &failure{state: resources.StateBackingOff, policy: p, err: fmt.Errorf(format, args...)}
}

// closePolicy tells how soon to connect again after the other side closed with a code (RFC 6455, section 7.4). What the
// spec says comes first. A violation of the protocol (1002, 1003, 1007, 1009, 1010) will most likely happen
// again, so those wait long.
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

// retryDelay is how long to wait before connecting again.
func (e *failure) retryDelay(backoff *resources.Pauses) time.Duration {
	d := backoff.Next(e.uptime)
	switch e.policy {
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
	if d < e.minDelay {
		d = e.minDelay + resources.Jitter(0, backoff.Initial)
	}
	return d
}

// classifyError turns the error that ended the reading into what to report and how soon to connect again.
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
	case closed != nil, errors.Is(err, io.EOF): // the end of a connection without a close frame, as the library says it, or as link.idle does
		return newFailure(retryBackoff, "connection lost: the server has closed it without saying why")
	case isTimeout(err) && !s.transport.inGrace():
		return s.silenceFailure()
	}
	return newFailure(retryBackoff, "connection lost: %w", err)
}

// silenceFailure says which time-out has passed.
func (s *session) silenceFailure() *failure {
	cause := newFailure(retryBackoff, "silent: nothing came in time, not even an answer to a ping (ping.interval, ping.timeout)")
	if idle := time.Duration(s.spec.IdleTimeout); idle > 0 && time.Since(times.Later(s.heardAt, s.waitingSince)) >= idle {
		cause = newFailure(retryBackoff, "silent: no message for %s (idle_timeout)", idle)
	}
	cause.state = resources.StateSilent
	return cause
}
