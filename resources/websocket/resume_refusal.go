package websocket

import (
	"cmp"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/placeholder"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// Only the server's refusal ends a session. The spec can declare one, with resume.invalid_when, close_codes.no_resume or
// new_session. Any other refusal may as well concern the token, or be a proxy's answer during an outage. So it leads
// to a fallback, which is tried at once, before an outage can end:
//
//	resume.url is refused                                   ─▶ the primary URL
//	3 refusals in a row, of values beyond resume.max_age    ─▶ a connection without the values
//
// If the fallback works, the server has objected to the session. Otherwise the next attempt resumes as before.

// fallBack records how an attempt has ended, and reports whether a fallback is to follow it at once. s is nil if no
// connection was opened.
func (sock *socket) fallBack(s *session, cause *failure) bool {
	rs := sock.resume
	if rs == nil || cause.Retry == pipeline.RetryNever {
		return false
	}
	hasWorked := s != nil && s.hasWorked
	switch {
	case cause.hasFallback:
		rs.usePrimaryURL = true
	case rs.usePrimaryURL && !hasWorked && (s == nil || !s.resumed):
		rs.usePrimaryURL, rs.failures = false, 0 // the trouble is not limited to resume.url
	}
	mayFollow := cause.MinDelay == 0 && !cause.Renewed // a delay or a new token might cure a resume too
	// A handler that fails on an unknown session gives 500 or 1011, and one that just returns gives 1000.
	isRefusal := !cause.IsTemporary() || cause.Status == http.StatusInternalServerError
	if s != nil && !cause.isOfSnapshot {
		isRefusal = !hasWorked && cause.closeCode != websocket.CloseServiceRestart && cause.closeCode != websocket.CloseTryAgainLater
	}
	switch {
	case isRefusal:
		rs.refusals++
	case s != nil:
		rs.refusals = 0
	}
	if !rs.setValuesAside(isRefusal && mayFollow) && !(cause.hasFallback && mayFollow) {
		return false
	}
	sock.connector.EndTurn(&cause.Failure)
	sock.feed.Log(slog.LevelWarn, "the session was not resumed; connecting as for a new one", "err", cause.Err)
	return true
}

// setValuesAside decides and reports whether the next attempt is made without the captured values. It brings back those
// that the last attempt was made without.
func (rs *resumeState) setValuesAside(wasRefused bool) bool {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.isAside || rs.latest.values == nil {
		rs.refusals = 0
	}
	age := time.Since(times.Later(rs.latest.at, rs.aliveAt))
	rs.isAside = wasRefused && rs.refusals >= minAttempts && age > time.Duration(rs.spec.MaxAge)
	return rs.isAside
}

// recordDial decides from the result of a dial (cause is nil on success) whether the next one falls back from resume.url
// to the primary URL. That abandons a cursor in resume.url, so one temporary failure is never enough.
func (rs *resumeState) recordDial(to dialTarget, cause *failure) {
	if rs == nil {
		return
	}
	if cause == nil || to.primary {
		rs.failures = 0
		return
	}
	rs.failures++
	switch {
	case cause.IsTemporary() || !rs.spec.InvalidWhen.Empty():
		cause.hasFallback = rs.failures >= minAttempts && to.foreign && !placeholder.HasFixedHost(rs.spec.URL) // a host that the server named may be gone
		return
	case cause.Status == http.StatusUnauthorized || cause.Status == http.StatusForbidden:
		cause.hasFallback = to.foreign || rs.failures >= minAttempts // a new token may help
	default:
		cause.hasFallback = true
	}
	if cause.Retry == pipeline.RetryAuth {
		cause.Retry = pipeline.RetryBackoff // only the primary URL shows whether the credentials are wrong
	}
}

// refusalEnv holds the variables available to resume.invalid_when.
type refusalEnv struct {
	Status  int               `expr:"status"`
	Headers map[string]string `expr:"headers"` // names in lower case
	Data    any               `expr:"data"`
}

// applyInvalidWhen ends the session if resume.invalid_when is true for the response that cause is about. That is the
// refusal of a handshake, or of a snapshot that was requested with captured values.
func (sock *socket) applyInvalidWhen(cause *failure, header http.Header, body []byte) {
	rs := sock.resume
	if len(rs.values()) == 0 || rs.spec.InvalidWhen.Empty() {
		return
	}
	invalid, err := rs.spec.InvalidWhen.Eval(refusalEnv{Status: cause.Status, Headers: httpx.FlattenHeader(header), Data: expr.ParseData(body)})
	if err != nil {
		rs.log("resume.invalid_when fails and counts as false", err)
	}
	if !invalid {
		return
	}
	rs.reset()
	cause.State, cause.Retry = control.StateBackingOff, pipeline.RetryBackoff
	cause.Err = fmt.Errorf("the session can't be resumed (resume.invalid_when): the server responded %d%s", cause.Status, httpx.FormatServerMessage(body))
	sock.gap = cmp.Or(sock.gap, &sink.Gap{})
	sock.gap.Reason = cause.Error()
}
