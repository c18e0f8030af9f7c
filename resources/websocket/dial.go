package websocket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gorilla/websocket"
	"golang.org/x/net/publicsuffix"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/feed/rates"
	"github.com/drm-cluster/drm/internal/feed/tokens"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
)

// Buffer sizes of a connection. The read buffer lives as long as the connection, so it is small; longer frames bypass
// it. The write buffer is held only during a write.
const (
	readBufferSize  = 128
	writeBufferSize = 1 << 10
)

// openSession loads the resume state, waits for the connect_limit, and returns an established session. It fails
// immediately while the host is in a cooldown.
func (sock *socket) openSession() (*session, *failure) {
	host := resources.HostOf(sock.baseURL())
	if d := sock.budgets.Resting(host); d > 0 {
		cause := newFailure(retryBackoff, "connect: the server reported too many requests, so this node waits for the time that it requested")
		cause.minDelay = d
		return nil, cause
	}
	if err := sock.resume.load(sock.ctx); err != nil {
		return nil, newFailure(retryBackoff, "connect: %w", err)
	}
	sock.resume.expire()
	limit := sock.spec.ConnectLimit
	if sock.resume.willResume(sock.spec) && sock.spec.Resume.Unlimited {
		limit.Rate = resources.Rate{}
	}
	release, err := sock.budgets.Enter(sock.ctx, cmp.Or(limit.Group, host), limit, func(cause error) { sock.buffer.ShowTrying(resources.StateWaiting, cause) })
	if err != nil {
		return nil, newFailure(retryBackoff, "connect: %w", err)
	}
	s, cause := sock.connect()
	if cause != nil {
		release()
		return nil, cause
	}
	s.releaseLimit = release
	return s, nil
}

// connect dials, runs the spec's handshake steps and subscriptions, reports the connected state and starts the
// session's alarms.
func (sock *socket) connect() (*session, *failure) {
	sock.buffer.ShowTrying(resources.StateConnecting, nil)
	conn, r, cause := sock.dial()
	if cause != nil {
		sock.meter.Connect(Kind, cause.result)
		sock.meter.Rates.Count(sock.key(), rates.Errors, 1)
		if r != nil && r.transport != nil {
			r.transport.release()
		}
		return nil, cause
	}
	sock.meter.Connect(Kind, resources.ConnectOK)
	s := sock.newSession(conn, r)
	if err := s.establish(); err != nil {
		cause := s.classifyError(err)
		s.close()
		return nil, cause
	}
	sock.live.Store(s) // before Show, so that a client that sees "connected" can send
	s.buffer.Show(cluster.Condition{State: resources.StateConnected})
	s.logAt(slog.LevelInfo, "connected", "resumed", s.resumed)
	s.startAlarms()
	return s, nil
}

// dial connects, performs the WebSocket handshake, and checks the negotiated subprotocol. Even if dial fails, the
// caller must release the transport of the returned idleConn, if it has one.
func (sock *socket) dial() (_ *websocket.Conn, _ *idleConn, cause *failure) {
	to, cause := sock.resolveTarget()
	if cause != nil {
		return nil, nil, cause
	}
	defer func() { sock.resume.recordDial(to, cause) }()
	header, err := sock.buildHeader(to)
	r := newIdleConn()
	if err != nil {
		return nil, r, dialFailure(err)
	}
	var conn *websocket.Conn
	var resp *http.Response
	sock.slots.withSlot(sock.ctx, func() { conn, resp, err = sock.newDialer(r).DialContext(sock.ctx, to.url, header) })
	switch {
	case errors.Is(err, websocket.ErrBadHandshake):
		return nil, r, sock.handleRefusal(to, header, resp)
	case err != nil && resp != nil: // only the compression is wrong: the library requires no_context_takeover on both sides
		sock.noCompression = true
		return nil, r, rejectedFailure(retryBackoff, "connect: the server uses a compression mode that drm does not support, so the next connection will not use compression; "+
			"set compression to false")
	case isTimeout(err):
		return nil, r, dialFailure(sock.spec.handshakeTimeoutError())
	case err != nil:
		return nil, r, dialFailure(err)
	}
	if got := conn.Subprotocol(); len(got)+len(sock.spec.Subprotocols) > 0 && !slices.Contains(sock.spec.Subprotocols, got) {
		return nil, r, rejectedFailure(retryMax, "connect: the server supports none of the offered subprotocols (it selected %q); see subprotocols", got)
	}
	r.transport.markOpen(conn)
	if sock.httpClients != nil {
		sock.httpClients.renewed = false
	}
	return conn, r, nil
}

// handshakeTimeoutError returns the error for an expired handshake_timeout.
func (s *spec) handshakeTimeoutError() error {
	return fmt.Errorf("no response within %s (handshake_timeout)", time.Duration(s.HandshakeTimeout))
}

// dialFunc opens the connection underneath a WebSocket. It has the signature of resources.Guard.Connect.
type dialFunc func(ctx context.Context, n resources.Network, network, addr string) (net.Conn, error)

// newDialer returns a dialer with the spec's settings. It stores the connection that it opens in r.
func (sock *socket) newDialer(r *idleConn) *websocket.Dialer {
	plain := func(ctx context.Context, network, addr string) (net.Conn, error) {
		var conn net.Conn
		var err error
		sock.slots.withoutSlot(ctx, func() { conn, err = sock.dialTCP(ctx, sock.spec.Network, network, addr) })
		if err != nil {
			return nil, err
		}
		r.transport = newFencedConn(sock.ctx, conn, sock.slots, sock.spec.CloseOnHandover, sock.acks)
		r.Conn = r.transport
		return r, nil
	}
	secure := func(ctx context.Context, network, addr string) (net.Conn, error) {
		if _, err := plain(ctx, network, addr); err != nil {
			return nil, err
		}
		conn, err := sock.spec.TLS.Client(ctx, r.transport, addr, "http/1.1")
		if err != nil {
			return nil, err
		}
		r.Conn = conn
		return r, nil
	}
	return &websocket.Dialer{
		NetDialContext:    plain,
		NetDialTLSContext: secure,                                    // the library recognizes wss in any letter case
		HandshakeTimeout:  time.Duration(sock.spec.HandshakeTimeout), // starts once a dial slot is acquired
		ReadBufferSize:    readBufferSize,
		WriteBufferSize:   writeBufferSize,
		WriteBufferPool:   &sock.writeBuffers,
		Subprotocols:      sock.spec.Subprotocols,
		EnableCompression: sock.spec.Compression && !sock.noCompression,
	}
}

// isTimeout reports whether err is a timeout. The library wraps os.ErrDeadlineExceeded in a way that errors.Is cannot
// detect.
func isTimeout(err error) bool {
	network, ok := errors.AsType[net.Error](err)
	return ok && network.Timeout()
}

// dialFailure returns the failure for an attempt that got no response.
func dialFailure(err error) *failure {
	cause := newFailure(retryBackoff, "connect: %w", resources.ExplainTLS(err))
	cause.result = resources.ConnectFailed
	if resources.IsBlocked(err) {
		cause.policy, cause.result = retryMax, resources.ConnectBlocked
	}
	if errors.Is(err, tokens.ErrRefused) {
		cause.policy, cause.state, cause.result = retryAuth, resources.StateAuthFailed, resources.ConnectAuth
	}
	return cause
}

// responseEnv holds the variables available to url_from.extract.
type responseEnv struct {
	Data any `expr:"data"` // parsed JSON, or the text if it is not JSON
}

// refusalEnv holds the variables available to resume.invalid_when.
type refusalEnv struct {
	Status  int               `expr:"status"`
	Headers map[string]string `expr:"headers"` // names in lower case
	Data    any               `expr:"data"`
}

// dialTarget is the URL for one connection attempt.
type dialTarget struct {
	url     string
	primary bool // from url or url_from, not from resume.url
	foreign bool // the server supplied it and its origin differs, so it gets no credentials
}

// buildHeader returns the handshake's headers, including the epoch. It reads secrets and fetches a token if necessary.
func (sock *socket) buildHeader(to dialTarget) (http.Header, error) {
	header := http.Header{}
	var err error
	switch {
	case to.foreign:
	case sock.httpClients != nil && sock.httpClients.auth != nil:
		ctx, cancel := resources.WithTimeout(sock.ctx, time.Duration(sock.spec.HandshakeTimeout), sock.spec.handshakeTimeoutError())
		defer cancel()
		header, err = sock.httpClients.auth.Header(ctx)
		sock.httpClients.used[sock.httpClients.auth] = header
	default:
		header, err = sock.spec.Headers.Read()
	}
	if err != nil {
		return nil, err
	}
	if to.primary && sock.httpClients != nil && sock.httpClients.cookies != "" && header.Get("Cookie") == "" {
		header.Set("Cookie", sock.httpClients.cookies)
	}
	header.Set(resources.FenceHeader, strconv.FormatInt(sock.epoch, 10))
	return header, nil
}

// handleRefusal classifies a handshake response that is not a valid upgrade. It also applies the response's side
// effects on compression, the host's cooldown, the resume state and tokens.
func (sock *socket) handleRefusal(to dialTarget, header http.Header, resp *http.Response) *failure {
	body := resources.ReadRefusal(resp.Body)
	cause := statusFailure("connect", resp.StatusCode, resp.Header, body)
	if sock.spec.Compression && resp.StatusCode == http.StatusBadRequest {
		sock.noCompression = !sock.noCompression
		if sock.noCompression { // one cause of a 400 is a server that rejects every compression offer
			cause.err = fmt.Errorf("%w; the next connection will not use compression", cause.err)
		}
	}
	if resources.TooMany(resp.StatusCode) {
		sock.budgets.Rest(resources.HostOf(sock.baseURL()), cause.minDelay)
	}
	if sock.spec.URLFrom != nil && to.primary && cause.status == http.StatusUnauthorized {
		cause.token = tokenSuspect // the url was issued for the token of url_from
	}
	if sock.resume.isInvalidatedBy(resp, body) {
		sock.resume.reset()
		cause.state, cause.policy = resources.StateBackingOff, retryBackoff
		cause.err = fmt.Errorf("the session can't be resumed (resume.invalid_when): the server responded %d%s", cause.status, resources.Said(body))
		sock.gap = cmp.Or(sock.gap, &resources.Gap{})
		sock.gap.Reason = cause.Error()
	}
	if sock.httpClients != nil && sock.httpClients.auth != nil {
		sock.httpClients.auth.Answered(sock.ctx, header, resp.StatusCode)
		if cause.status == http.StatusUnauthorized && !sock.httpClients.renewed {
			sock.renewToken(to, header, cause)
		}
	}
	return cause
}

// resolveTarget returns the URL to dial: resume.url if it applies, otherwise the result of url_from or the spec's url.
func (sock *socket) resolveTarget() (dialTarget, *failure) {
	to, err := sock.resume.resumeTarget(sock.spec)
	if err != nil {
		sock.resume.usePrimaryURL = true
		return dialTarget{}, newFailure(retryBackoff, "connect: resume.url: %w", err)
	}
	if to.url != "" {
		return to, nil
	}
	to = dialTarget{primary: true}
	if sock.spec.URLFrom != nil {
		var cause *failure
		to.url, cause = sock.fetchURL()
		if cause != nil {
			return dialTarget{}, cause
		}
	} else {
		to.url, err = sock.fillOwnURL()
		if err != nil {
			return dialTarget{}, dialFailure(err)
		}
	}
	sock.resume.setPrimaryURL(to.url)
	return to, nil
}

// fillOwnURL returns the spec's url with its secrets and captured values.
func (sock *socket) fillOwnURL() (string, error) {
	if sock.resume == nil {
		return sock.spec.Secrets.FillURL(sock.url)
	}
	return fillURL(sock.url, sock.resume.url, sendEnv{exprEnv: exprEnv{Resume: sock.resume.values()}}, sock.spec.Secrets)
}

// fetchURL makes the url_from request, and returns the validated URL from its response.
func (sock *socket) fetchURL() (string, *failure) {
	from := sock.spec.URLFrom
	result, cause := sock.callWhileConnecting("url_from", &from.httpCall, sock.httpClients.url, exprEnv{})
	if cause != nil {
		return "", cause
	}
	raw := result.body
	response := resources.ParseData(raw)
	found, err := from.Extract.Eval(responseEnv{Data: response})
	to, isText := found.(string)
	switch {
	case err != nil:
		return "", rejectedFailure(retryBackoff, "request url_from: extract: %w", err).withVerdict(tokenSuspect)
	case !isText || to == "":
		return "", rejectedFailure(retryBackoff, "request url_from: extract found no string in the response; is the response an error, or is url_from.extract wrong?%s",
			resources.Said(raw)).withVerdict(tokenSuspect)
	}
	if err := sock.spec.checkServerURL(to, from.URL); err != nil {
		return "", rejectedFailure(retryBackoff, "request url_from: %w", err)
	}
	sock.httpClients.urlResponse, sock.httpClients.cookies = response, cookiesFor(to, result)
	return to, nil
}

// cookiesFor returns the Cookie header for the URL to, with those cookies of result that a browser would send there.
func cookiesFor(to string, result httpResult) string {
	u, err := url.Parse(to)
	if err != nil || len(result.cookies) == 0 {
		return ""
	}
	jar, _ := cookiejar.New(&cookiejar.Options{PublicSuffixList: publicsuffix.List}) // never fails
	jar.SetCookies(result.finalURL, result.cookies)
	u.Scheme = map[string]string{"ws": "http", "wss": "https"}[u.Scheme]
	r := &http.Request{Header: http.Header{}}
	for _, c := range jar.Cookies(u) {
		r.AddCookie(c)
	}
	return r.Header.Get("Cookie")
}

// rejectedFailure returns the failure for a response that cannot be used.
func rejectedFailure(p retryPolicy, format string, args ...any) *failure {
	cause := newFailure(p, format, args...)
	cause.result = resources.ConnectRejected
	return cause
}

// statusFailure returns the failure for an unexpected HTTP status. action describes the request in the error message.
func statusFailure(action string, status int, header http.Header, body []byte) *failure {
	text := fmt.Sprintf("%s: the server responded %d %s%s", action, status, http.StatusText(status), resources.Said(body))
	var cause *failure
	switch status {
	case http.StatusSwitchingProtocols:
		cause = rejectedFailure(retryMax, "%s: the server responded 101, but not with a valid websocket upgrade "+
			"(Upgrade, Connection or Sec-WebSocket-Accept is wrong)", action)
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound:
		cause = newFailure(retryAuth, "%s; see its url, headers and auth", text)
		cause.state, cause.result = resources.StateAuthFailed, resources.ConnectAuth
	case http.StatusTooManyRequests, http.StatusTeapot, http.StatusServiceUnavailable:
		cause = &failure{state: resources.StateBackingOff, err: errors.New(text)}
		cause.minDelay, cause.result = resources.RetryAfter(header, time.Now(), time.Hour), resources.ConnectThrottled
	case http.StatusMovedPermanently, http.StatusFound, http.StatusTemporaryRedirect, http.StatusPermanentRedirect:
		cause = rejectedFailure(retryMax, "%s, to %s; put that address into the spec", text, resources.RedactURL(header.Get("Location")))
	default:
		cause = rejectedFailure(retryBackoff, "%s", text)
	}
	cause.status = status
	return cause
}

// maxResponseSize limits the body of a response to url_from, subscribe_http or keepalive_http.
const maxResponseSize = 64 << 10

// httpClients holds the clients for the HTTP requests that a spec makes around each connection.
type httpClients struct {
	auth      *post.Poster   // provides the handshake's credentials; nil without auth
	url       *post.Poster   // nil without url_from
	subscribe []*post.Poster // one for each entry of subscribe_http

	keepalive *post.Poster                 // nil if keepalive_http is absent or shares the poster of url_from
	used      map[*post.Poster]http.Header // the credentials that each poster last opened a connection with
	renewed   bool                         // a token was renewed after a 401 since the last connection

	urlResponse any    // the last response to url_from, for templates
	cookies     string // the cookies of that response, for the handshake
}

// lastURLResponse returns the last response to url_from, or nil. c may be nil.
func (c *httpClients) lastURLResponse() any {
	if c == nil {
		return nil
	}
	return c.urlResponse
}

// newHTTPClients returns the clients that s needs, or nil if it needs none.
func (r *Runner) newHTTPClients(s *spec, url string, cache *tokens.Cache) *httpClients {
	if s.URLFrom == nil && s.Auth.Header() == "" && len(s.Requests) == 0 && s.Keepalive == nil {
		return nil
	}
	c := &httpClients{used: map[*post.Poster]http.Header{}}
	if s.Auth.Header() != "" {
		self := post.Endpoint{URL: url, Headers: s.Headers, Auth: s.Auth, TLS: s.TLS}
		c.auth = r.clients.Open(&post.Target{Endpoint: self}, s.Network, 0).UseTokens(cache)
	}
	if s.URLFrom != nil {
		c.url = r.clients.Open(&post.Target{Endpoint: s.URLFrom.Endpoint}, s.Network, 0).UseTokens(cache)
	}
	for i := range s.Requests {
		c.subscribe = append(c.subscribe, r.clients.Open(&post.Target{Endpoint: s.Requests[i].Endpoint}, s.Network, 0).UseTokens(cache))
	}
	if k := s.Keepalive; k != nil && (c.url == nil || len(k.Headers) > 0 || k.Auth.Header() != "" || k.TLS != resources.TLS{}) {
		c.keepalive = r.clients.Open(&post.Target{Endpoint: k.Endpoint}, s.Network, 0).UseTokens(cache)
	}
	return c
}

// httpResult is a successful response to an httpCall.
type httpResult struct {
	body     []byte
	finalURL *url.URL
	cookies  []*http.Cookie
}

// callWhileConnecting is callHTTP for a request that is part of connecting. It records the request's credentials for
// discardTokens.
func (sock *socket) callWhileConnecting(field string, c *httpCall, poster *post.Poster, values exprEnv) (httpResult, *failure) {
	result, cause := sock.callHTTP(sock.ctx, field, c, poster, sendEnv{exprEnv: values, URLFrom: sock.httpClients.urlResponse})
	if cause == nil && c.Auth.Header() != "" {
		ctx, cancel := resources.WithTimeout(sock.ctx, time.Duration(c.Timeout), nil)
		defer cancel()
		sock.httpClients.used[poster], _ = poster.Header(ctx) // the cached token; after an error there is none to discard
	}
	return result, cause
}

// callHTTP makes the request that the given spec field describes, and returns its response. A status outside 2xx is a
// failure.
func (sock *socket) callHTTP(ctx context.Context, field string, c *httpCall, poster *post.Poster, values sendEnv) (httpResult, *failure) {
	action, timeout := "request "+field, time.Duration(c.Timeout)
	ctx, cancel := resources.WithTimeout(ctx, timeout, fmt.Errorf("no response within %s (%s.timeout)", timeout, field))
	defer cancel()
	resp, err := sock.sendHTTP(ctx, c, poster, values)
	if err != nil {
		return httpResult{}, dialFailure(fmt.Errorf("%s: %w", action, err))
	}
	defer resp.Body.Close()
	if resp.Status < 200 || resp.Status > 299 {
		return httpResult{}, statusFailure(action, resp.Status, resp.Header, resources.ReadRefusal(resp.Body))
	}
	raw, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseSize+1))
	switch {
	case err != nil:
		return httpResult{}, dialFailure(fmt.Errorf("%s: %w", action, err))
	case len(raw) > maxResponseSize:
		return httpResult{}, rejectedFailure(retryMax, "%s: the response has more than %d bytes; is it the right url?", action, maxResponseSize)
	}
	return httpResult{raw, resp.URL, (&http.Response{Header: resp.Header}).Cookies()}, nil
}

// sendHTTP renders the URL and body of c and sends the request.
func (sock *socket) sendHTTP(ctx context.Context, c *httpCall, poster *post.Poster, values sendEnv) (*post.Response, error) {
	to, err := fillURL(c.URL, c.urlTemplate, values, c.Secrets)
	if err != nil {
		return nil, err
	}
	request := post.Request{Method: c.Method, URL: to, Header: http.Header{"Accept": {"application/json"}}}
	if len(c.Body) > 0 {
		body, err := sock.spec.render(c.Body, values.exprEnv, values.URLFrom)
		if err != nil {
			return nil, fmt.Errorf("body: %w", err)
		}
		request.Body = []byte(body)
		if strings.HasPrefix(body, "{") {
			request.Header.Set("Content-Type", "application/json")
		}
	}
	return poster.Fetch(ctx, request)
}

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

// renewToken gets new credentials after a first 401, and updates cause. If the token is new, the 401 is not reported as
// auth_failed, because the old token merely expired early.
func (sock *socket) renewToken(to dialTarget, refused http.Header, cause *failure) {
	sock.httpClients.renewed = true
	name := sock.spec.Auth.Header()
	switch header, err := sock.buildHeader(to); {
	case err != nil:
		*cause = *dialFailure(err)
	case header.Get(name) != refused.Get(name):
		cause.state, cause.policy = resources.StateBackingOff, retryBackoff
	}
}
