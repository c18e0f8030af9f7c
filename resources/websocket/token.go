package websocket

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// tokenVerdict is what the end of a connection implies for the tokens that opened it, as the equivalent HTTP status.
// Zero means that the tokens are fine.
type tokenVerdict int

const (
	tokenRejected tokenVerdict = http.StatusUnauthorized // the tokens are renewed
	tokenSuspect  tokenVerdict = http.StatusForbidden    // tokens.Access limits how often this renews them
)

var authWords = regexp.MustCompile(`(?i)token|auth|credential|jwt`)

// The close codes that stand for a 401: one that is registered with IANA, and 4000 + the HTTP status.
const unauthorized, privateUnauthorized = 3000, 4401

// loginPeriod is how long after its opening a connection may be closed for the credentials that opened it. Later, the
// same close code may only end a session.
const loginPeriod = 5 * time.Second

// rejectsCredentials reports whether a close code is the server's refusal of the spec's fixed credentials. It is not if
// the spec has none or says what the code means, or if another request has accepted them.
func (s *session) rejectsCredentials(code int) bool {
	codes := &s.spec.CloseCodes
	isDeclared := len(s.spec.relinks) > 0 || slices.Contains(slices.Concat(codes.Fatal, codes.NoResume, codes.Slow), code)
	wereAccepted := s.spec.Auth.NeedsToken() || s.spec.URLFrom != nil ||
		slices.ContainsFunc(s.spec.Requests, func(r subscribeRequest) bool { return !r.Deliver })
	isEarly := !s.established || time.Since(s.openedAt) < loginPeriod
	return (code == unauthorized || code == privateUnauthorized) && isEarly && !isDeclared && !wereAccepted &&
		s.feed.Tokens.Secrets.HashCredentials() != ""
}

// hasLogin reports whether the handshake relies on a login: its own, or the one for which url_from issues the URL.
func (s *spec) hasLogin() bool {
	return s.Auth.NeedsToken() || s.URLFrom != nil && s.URLFrom.Auth.NeedsToken()
}

// classifyClose returns the verdict for a close frame of the server.
func (s *session) classifyClose(closed *websocket.CloseError) tokenVerdict {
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
	for _, token := range sock.httpClients.listTokens() {
		token.ReportStatus(sock.ctx, int(v))
	}
}

// recordToken notes that the connection relies on a token of client.
func (c *httpClients) recordToken(client *httpclient.Client, token tokens.Access) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.used[client] = token
	if c.tokensEnd.IsZero() || !token.End.IsZero() && token.End.Before(c.tokensEnd) {
		c.tokensEnd = token.End
	}
}

// takeTokensEnd returns the earliest tokens.Access.End that was recorded since its last call, or zero. c may be nil.
func (c *httpClients) takeTokensEnd() (end time.Time) {
	if c != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		end, c.tokensEnd = c.tokensEnd, time.Time{}
	}
	return end
}

// listTokens returns the last token that was recorded for each client.
func (c *httpClients) listTokens() []tokens.Access {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Values(c.used))
}

// logIn gets the tokens of url_from and of the handshake, so that the attempt finds them in memory. Its error is a
// *pipeline.Failure.
func (sock *socket) logIn(ctx context.Context) error {
	var err error
	if from := sock.spec.URLFrom; from != nil && hasAuth(&from.Auth) {
		timeout := limit.WithTimeout(ctx, time.Duration(from.Timeout), from.timeoutError("url_from"))
		defer timeout.Cancel()
		if _, _, err = sock.httpClients.url.Authorize(timeout); err != nil {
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
	sock.connector.CountAttempt(httpx.HostOf(sock.baseURL()), &cause.Failure)
	return &cause.Failure
}

// credentials holds the headers of a handshake, and the access token of the spec's auth, if that has one.
type credentials struct {
	header http.Header
	token  tokens.Access
}

// readCredentials returns the handshake's fixed headers with its credentials, and logs in if that is necessary.
func (sock *socket) readCredentials(ctx context.Context) (c credentials, err error) {
	timeout := limit.WithTimeout(ctx, time.Duration(sock.spec.HandshakeTimeout), sock.spec.handshakeTimeoutError())
	defer timeout.Cancel()
	c.header, c.token, err = sock.httpClients.auth.Authorize(timeout)
	return c, err
}

// useCredentials is readCredentials for credentials that are about to be sent. It records their token for
// discardTokens.
func (sock *socket) useCredentials() (credentials, error) {
	c, err := sock.readCredentials(sock.ctx)
	sock.httpClients.recordToken(sock.httpClients.auth, c.token)
	return c, err
}

// obtainTokenFor returns a valid token of the spec's auth if t uses it, and otherwise "". A connection may outlive the
// token that opened it, so each message asks again.
func (sock *socket) obtainTokenFor(t template) (string, error) {
	if !sock.spec.Auth.NeedsToken() || !t.Uses("token") {
		return "", nil
	}
	c, err := sock.useCredentials()
	return c.token.Value, err
}

// judgeCredentials drops the token of a refused handshake if the status speaks against it. An upgrade follows no
// redirect and has no content, so either may be a login page. After those and after a 401, judgeCredentials gets new
// credentials, and records in cause whether they differ from the refused ones.
func (sock *socket) judgeCredentials(refused credentials, cause *failure) {
	renew := cause.Status == http.StatusUnauthorized
	if cause.Status >= http.StatusOK && cause.Status < http.StatusBadRequest {
		renew = refused.token.Suspect(sock.ctx)
		if refused.token.Value != "" {
			cause.Err = fmt.Errorf("%w; if the server asks for a login, check auth instead", cause.Err)
		}
	} else {
		refused.token.ReportStatus(sock.ctx, cause.Status)
	}
	if !renew || !sock.connector.CanRenew() {
		return
	}
	sock.connector.EndTurn(&cause.Failure) // the login must hold no place at this server
	renewed, err := sock.useCredentials()
	if err != nil {
		*cause = *dialFailure(err)
		return
	}
	name := sock.spec.Auth.Header()
	cause.Renewed = renewed.token.Value != refused.token.Value || renewed.header.Get(name) != refused.header.Get(name)
}
