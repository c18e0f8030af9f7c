package websocket

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/internal/base/limit"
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

// logIn gets the tokens of url_from and of the handshake, so that the attempt finds them in memory. Its error is a
// *pipeline.Failure.
func (sock *socket) logIn(ctx context.Context) error {
	var err error
	if from := sock.spec.URLFrom; from != nil && from.Auth.Header() != "" {
		timeout := limit.WithTimeout(ctx, time.Duration(from.Timeout), from.timeoutError("url_from"))
		defer timeout.Cancel()
		if _, err = sock.httpClients.url.Header(timeout); err != nil {
			err = fmt.Errorf("request url_from: %w", err)
		}
	}
	if err == nil && sock.httpClients.auth != nil {
		_, err = sock.readCredentials(ctx)
	}
	if err == nil {
		return nil
	}
	cause := dialFailure(err)
	sock.resume.recordDial(dialTarget{primary: true}, cause)
	sock.connector.CountAttempt(resources.HostOf(sock.baseURL()), &cause.Failure)
	return &cause.Failure
}

// readCredentials returns the handshake's fixed headers with its credentials, and logs in if that is necessary.
func (sock *socket) readCredentials(ctx context.Context) (http.Header, error) {
	timeout := limit.WithTimeout(ctx, time.Duration(sock.spec.HandshakeTimeout), sock.spec.handshakeTimeoutError())
	defer timeout.Cancel()
	return sock.httpClients.auth.Header(timeout)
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
