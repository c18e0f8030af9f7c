package websocket

import (
	"net/http"
	"regexp"
	"slices"
	"time"

	"github.com/gorilla/websocket"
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
	case (code == websocket.ClosePolicyViolation || code > unauthorized) && time.Since(s.openedAt) < time.Duration(s.spec.Reconnect.StableAfter):
		return tokenSuspect
	}
	return 0
}

// withVerdict sets the verdict unless f has one, and returns f.
func (f *failure) withVerdict(v tokenVerdict) *failure {
	if f.token == 0 {
		f.token = v
	}
	return f
}

// discardTokens applies a verdict to the tokens of auth, url_from and subscribe_http that were last used.
func (sock *socket) discardTokens(v tokenVerdict) {
	if v == 0 || sock.httpClients == nil {
		return
	}
	for poster, header := range sock.httpClients.used {
		poster.Answered(sock.ctx, header, int(v))
	}
}

// renewToken gets new credentials after a 401, and records in cause whether they differ from the refused ones.
func (sock *socket) renewToken(to dialTarget, refused http.Header, cause *failure) {
	header, err := sock.buildHeader(to)
	if err != nil {
		*cause = *dialFailure(err)
		return
	}
	name := sock.spec.Auth.Header()
	cause.Renewed = header.Get(name) != refused.Get(name)
}
