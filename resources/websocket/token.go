package websocket

import (
	"net/http"
	"regexp"
	"slices"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/resources"
)

// tokenVerdict is what the end of a connection implies for the tokens that opened it, as the equivalent HTTP status.
// Zero means that the tokens are fine.
type tokenVerdict int

const (
	tokenRejected tokenVerdict = http.StatusUnauthorized // the tokens are renewed
	tokenSuspect  tokenVerdict = http.StatusForbidden    // post.Poster limits how often this renews them
)

var authWords = regexp.MustCompile(`(?i)token|auth|credential|jwt`)

// classifyClose returns the verdict for a close frame of the server.
func (s *session) classifyClose(closed *websocket.CloseError) tokenVerdict {
	const unauthorized, privateUnauthorized = 3000, 4401 // registered with IANA; 4000 + the HTTP status
	switch code := closed.Code; {
	case code == unauthorized, code == privateUnauthorized, slices.Contains(s.spec.CloseCodes.NoResume, code), authWords.MatchString(closed.Text):
		return tokenRejected
	case (code == websocket.ClosePolicyViolation || code > unauthorized) && time.Since(s.since) < time.Duration(s.spec.Reconnect.StableAfter):
		return tokenSuspect
	}
	return 0
}

// withVerdict sets the verdict unless e has one, and returns e.
func (e *ended) withVerdict(v tokenVerdict) *ended {
	if e.token == 0 {
		e.token = v
	}
	return e
}

// discardTokens applies a verdict to the tokens of auth, url_from and subscribe_http that were last used.
func (h *heldSocket) discardTokens(v tokenVerdict) {
	if v == 0 || h.callers == nil {
		return
	}
	for poster, header := range h.callers.used {
		poster.Answered(h.ctx, header, int(v))
	}
}

// renewToken gets new credentials after a first 401, and updates why. With a new token, the 401 is no auth_failed: the
// old one has expired early.
func (h *heldSocket) renewToken(to address, refused http.Header, why *ended) {
	h.callers.renewed = true
	name := h.spec.Auth.Header()
	switch header, err := h.header(to); {
	case err != nil:
		*why = *failedDial(err)
	case header.Get(name) != refused.Get(name):
		why.state, why.pace = resources.StateBackingOff, paceBackoff
	}
}
