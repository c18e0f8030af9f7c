package websocket

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/relink"
)

// failure is a pipeline.Failure with what it means for the connection and its tokens.
type failure struct {
	pipeline.Failure
	keepOpen     bool // the connection stays open until its replacement is
	hasFallback  bool // the attempt was for resume.url, and the next is for the primary URL
	isOfSnapshot bool // the request for a snapshot has failed, on an open connection
	closeCode    int  // of the server's close frame, or 0
	token        tokenVerdict
}

// minAttempts is how often a request is tried before its failures lead to a fallback.
const minAttempts = 3

// newFailure returns a failure in state backing_off with a formatted error.
func newFailure(retry pipeline.Retry, format string, args ...any) *failure {
	return &failure{Failure: *pipeline.NewFailure(retry, format, args...)}
}

// dialFailure returns the failure for an attempt that got no response.
func dialFailure(err error) *failure {
	return &failure{Failure: *pipeline.ClassifyError(fmt.Errorf("connect: %w", egress.ExplainTLS(err)))}
}

// declaredFailure returns the failure for a message or close frame that matches a control rule with relink.Action.
func declaredFailure(what string) *failure {
	return &failure{Failure: *pipeline.ClassifyError(fmt.Errorf("%s; %w", what, relink.ErrDeclared)), token: tokenRejected}
}

// statusFailure returns the failure for an unexpected HTTP response. action describes the request in the error message.
func statusFailure(action string, r pipeline.Response) *failure {
	if httpx.IsRateLimit(r.Status) || r.Status == http.StatusServiceUnavailable || r.Status == http.StatusForbidden {
		r.RetryAfter = httpx.RetryAfter(r.Header, time.Now(), time.Hour)
	}
	cause := &failure{Failure: *pipeline.ClassifyResponse(action, r)}
	switch r.Status {
	case http.StatusNotFound: // reconnect.on_auth_failure of this kind covers it
		cause.Retry = pipeline.RetryAuth
	case http.StatusSwitchingProtocols:
		cause.Retry = pipeline.RetryMax
		cause.Err = fmt.Errorf("%s: the server responded 101, but not with a valid websocket upgrade "+
			"(Upgrade, Connection or Sec-WebSocket-Accept is wrong)", action)
	}
	return cause
}

// isTimeout reports whether err is a timeout. The library wraps os.ErrDeadlineExceeded in a way that errors.Is cannot
// detect.
func isTimeout(err error) bool {
	network, ok := errors.AsType[net.Error](err)
	return ok && network.Timeout()
}

// closePolicy returns the retry policy for a close code from the server (RFC 6455, section 7.4). The spec's close_codes
// take precedence. A protocol violation (1002, 1003, 1007, 1009, 1010) will probably recur, so it gets the longest
// delay.
func (s *spec) closePolicy(code int) pipeline.Retry {
	switch {
	case slices.Contains(s.CloseCodes.Fatal, code):
		return pipeline.RetryNever
	case slices.Contains(s.CloseCodes.Slow, code):
		return pipeline.RetrySlow
	}
	switch code {
	case 1002, 1003, 1007, 1009, 1010:
		return pipeline.RetryMax
	}
	return pipeline.RetryBackoff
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
		return s.closeFailure(closed)
	case writeFailure != nil:
		return writeFailure
	case closed != nil, errors.Is(err, io.EOF):
		return newFailure(pipeline.RetryBackoff, "connection lost: the server closed it without a close frame")
	case isTimeout(err) && !s.transport.inGrace():
		return s.silenceFailure()
	}
	return newFailure(pipeline.RetryBackoff, "connection lost: %w", err)
}

// closeFailure returns the failure for a close frame of the server.
func (s *session) closeFailure(closed *websocket.CloseError) *failure {
	what := fmt.Sprintf("closed by the server with code %d %q", closed.Code, closed.Text)
	if closed.Code == websocket.CloseNoStatusReceived {
		what = "closed by the server without a code"
	}
	if s.spec.relinks.MatchBody(relink.Env{CloseCode: closed.Code, Resume: s.resume.values()}, []byte(closed.Text)) {
		return declaredFailure(what)
	}
	cause := newFailure(s.spec.closePolicy(closed.Code), "%s", what).withVerdict(s.classifyClose(closed))
	cause.closeCode = closed.Code
	if s.rejectsCredentials(closed.Code) {
		usual := cause.Retry // some servers also use the code for a passing error
		cause.RejectCredentials()
		cause.Retry = usual
	}
	return cause
}

// silenceFailure returns the failure for an expired read deadline, naming the timeout that caused it.
func (s *session) silenceFailure() *failure {
	cause := newFailure(pipeline.RetryBackoff, "silent: no data or pong arrived in time (ping.interval, ping.timeout)")
	if idle := time.Duration(s.spec.IdleTimeout); idle > 0 && time.Since(times.Later(s.heardAt, s.waitingSince)) >= idle {
		cause = newFailure(pipeline.RetryBackoff, "silent: no message for %s (idle_timeout)", idle)
	}
	cause.State = control.StateSilent
	return cause
}
