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

// pace is how soon to connect again.
type pace int

const (
	paceBackoff pace = iota // full jitter, growing with each failure in a row
	paceNow                 // a renewal that we wanted
	paceSlow                // 5 to 30 s: the other side restarts, is busy, or dislikes what we do
	paceMax                 // reconnect.max: trying again will hardly help
	paceAuth                // growing up to reconnect.on_auth_failure
	paceNever               // not until the spec changes
)

// ended says why an attempt or a connection is over, and what follows from it.
type ended struct {
	state   string // to report while waiting
	pace    pace
	atLeast time.Duration // the other side asked for it
	status  int           // that an HTTP server answered with
	result  string        // of an attempt to connect: one of resources.ConnectResults
	moves   bool          // it is open still, until the next connection is
	worked  time.Duration // for how long the connection was open; 0: it never was
	token   tokenVerdict
	err     error
}

// minAttempts is how often a request is tried before temporary failures lead to a fallback.
const minAttempts = 3

// isTemporary reports whether a request got no answer, or one that means "try later".
func (e *ended) isTemporary() bool {
	return e.status == 0 || e.status >= http.StatusInternalServerError || resources.TooMany(e.status) ||
		e.status == http.StatusRequestTimeout || e.status == http.StatusTooEarly
}

// Error tells why.
func (e *ended) Error() string { return e.err.Error() }

// Unwrap returns why.
func (e *ended) Unwrap() error { return e.err }

func end(p pace, format string, args ...any) *ended {
	return &ended{state: resources.StateBackingOff, pace: p, err: fmt.Errorf(format, args...)}
}

// pace tells how soon to connect again after the other side closed with a code (RFC 6455, section 7.4). What the
// spec says comes first. A violation of the protocol (1002, 1003, 1007, 1009, 1010) will most likely happen
// again, so those wait long.
func (s *spec) pace(code int) pace {
	switch {
	case slices.Contains(s.CloseCodes.Fatal, code):
		return paceNever
	case slices.Contains(s.CloseCodes.Slow, code):
		return paceSlow
	}
	switch code {
	case 1002, 1003, 1007, 1009, 1010:
		return paceMax
	}
	return paceBackoff
}

// delay is how long to wait before connecting again.
func (e *ended) delay(pauses *resources.Pauses) time.Duration {
	d := pauses.Next(e.worked)
	switch e.pace {
	case paceNow:
		pauses.Reset()
		return 0
	case paceSlow:
		d = max(d, resources.Jitter(5*time.Second, 30*time.Second))
	case paceMax:
		d = pauses.Long()
	case paceAuth:
		d = pauses.Unauthorized()
	}
	if d < e.atLeast {
		d = e.atLeast + resources.Jitter(0, pauses.Initial)
	}
	return d
}

// why turns the error that ended the reading into what to report and how soon to connect again.
func (s *session) why(err error) *ended {
	var own *ended
	var closed *websocket.CloseError
	switch cause, broken := s.cause.Load(), s.broken.Load(); {
	case cause != nil:
		return cause
	case errors.As(err, &own):
		return own
	case errors.As(err, &closed) && closed.Code != websocket.CloseAbnormalClosure:
		if slices.Contains(s.spec.CloseCodes.NoResume, closed.Code) {
			s.memory.forget()
		}
		said := fmt.Sprintf("with code %d %q", closed.Code, closed.Text)
		if closed.Code == websocket.CloseNoStatusReceived {
			said = "without a code"
		}
		return end(s.spec.pace(closed.Code), "closed by the server %s", said).withVerdict(s.classifyClose(closed))
	case errors.Is(err, websocket.ErrReadLimit):
		s.meter.Drop(Kind, resources.DropTooBig, 1)
		return end(paceMax, "received a message of more than %d bytes; see max_message_size and max_decompressed_size",
			s.spec.limit())
	case broken != nil:
		return broken
	case closed != nil, errors.Is(err, io.EOF): // the end of a connection without a close frame, as the library says it, or as link.idle does
		return end(paceBackoff, "connection lost: the server has closed it without saying why")
	case isTimeout(err) && !s.link.inGrace():
		return s.silence()
	}
	return end(paceBackoff, "connection lost: %w", err)
}

// silence says which time-out has passed.
func (s *session) silence() *ended {
	why := end(paceBackoff, "silent: nothing came in time, not even an answer to a ping (ping.interval, ping.timeout)")
	if idle := time.Duration(s.spec.IdleTimeout); idle > 0 && time.Since(times.Later(s.heard, s.asked)) >= idle {
		why = end(paceBackoff, "silent: no message for %s (idle_timeout)", idle)
	}
	why.state = resources.StateSilent
	return why
}
