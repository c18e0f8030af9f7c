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
	"github.com/drm-cluster/drm/internal/rates"
	"github.com/drm-cluster/drm/internal/tokens"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
)

// Buffers of a connection: the read buffer is kept for as long as it is open, so it is small (longer frames are read
// past it); the write buffer only while a message is written.
const (
	readBuffer  = 128
	writeBuffer = 1 << 10
)

// open waits for this one's turn, and makes a connection that is ready to be read.
func (h *heldSocket) open() (*session, *ended) {
	host := resources.HostOf(h.home())
	if d := h.budgets.Resting(host); d > 0 {
		why := end(paceBackoff, "connect: the server has told this node that there are too many requests, and when to come again")
		why.atLeast = d
		return nil, why
	}
	if err := h.memory.load(h.ctx); err != nil {
		return nil, end(paceBackoff, "connect: %w", err)
	}
	h.memory.age()
	limit := h.spec.ConnectLimit
	if h.memory.resumes(h.spec) && h.spec.Resume.Unlimited {
		limit.Rate = resources.Rate{}
	}
	leave, err := h.budgets.Enter(h.ctx, cmp.Or(limit.Group, host), limit, func(why error) { h.buffer.ShowTrying(resources.StateWaiting, why) })
	if err != nil {
		return nil, end(paceBackoff, "connect: %w", err)
	}
	s, why := h.connect()
	if why != nil {
		leave()
		return nil, why
	}
	s.leave = leave
	return s, nil
}

func (h *heldSocket) connect() (*session, *ended) {
	h.buffer.ShowTrying(resources.StateConnecting, nil)
	conn, r, why := h.dial()
	if why != nil {
		h.meter.Connect(Kind, why.result)
		h.meter.Rates.Count(h.key(), rates.Errors, 1)
		if r != nil && r.link != nil {
			r.link.release()
		}
		return nil, why
	}
	h.meter.Connect(Kind, resources.ConnectOK)
	s := h.newSession(conn, r)
	if err := s.begin(); err != nil {
		why := s.why(err)
		s.close()
		return nil, why
	}
	h.live.Store(s) // first: who sees that it is connected can send
	s.buffer.Show(cluster.Condition{State: resources.StateConnected})
	s.logAt(slog.LevelInfo, "connected", "resumed", s.resumed)
	s.setAlarms()
	return s, nil
}

// dial connects, shakes hands and checks what was agreed. The link of the stream, if it has one, is to be released even
// when it fails.
func (h *heldSocket) dial() (_ *websocket.Conn, _ *stream, why *ended) {
	to, why := h.address()
	if why != nil {
		return nil, nil, why
	}
	defer func() { h.memory.recordDial(to, why) }()
	header, err := h.header(to)
	r := newStream()
	if err != nil {
		return nil, r, failedDial(err)
	}
	var conn *websocket.Conn
	var resp *http.Response
	h.slots.work(h.ctx, func() { conn, resp, err = h.dialer(r).DialContext(h.ctx, to.url, header) })
	switch {
	case errors.Is(err, websocket.ErrBadHandshake):
		return nil, r, h.refused(to, header, resp)
	case err != nil && resp != nil: // all was right but the compression: the library wants both sides to begin anew with each message
		h.plain = true
		return nil, r, rejected(paceBackoff, "connect: the server compresses in a way that drm does not know, so that the next connection is made without; "+
			"set compression to false")
	case isTimeout(err):
		return nil, r, failedDial(h.spec.errLate())
	case err != nil:
		return nil, r, failedDial(err)
	}
	if got := conn.Subprotocol(); len(got)+len(h.spec.Subprotocols) > 0 && !slices.Contains(h.spec.Subprotocols, got) {
		return nil, r, rejected(paceMax, "connect: the server speaks none of the subprotocols that were offered (it answered %q); see subprotocols", got)
	}
	r.link.opened(conn)
	if h.callers != nil {
		h.callers.renewed = false
	}
	return conn, r, nil
}

// errLate says that a handshake took too long.
func (s *spec) errLate() error {
	return fmt.Errorf("no answer within %s (handshake_timeout)", time.Duration(s.HandshakeTimeout))
}

// dialer has the settings of the spec and makes the connection that r reads from.
func (h *heldSocket) dialer(r *stream) *websocket.Dialer {
	plain := func(ctx context.Context, network, addr string) (net.Conn, error) {
		var conn net.Conn
		var err error
		h.slots.wait(ctx, func() { conn, err = h.guard.Connect(ctx, h.spec.Network, network, addr) })
		if err != nil {
			return nil, err
		}
		r.link = bind(h.ctx, conn, h.slots, h.spec.CloseOnHandover, h.acks)
		r.Conn = r.link
		return r, nil
	}
	secure := func(ctx context.Context, network, addr string) (net.Conn, error) {
		if _, err := plain(ctx, network, addr); err != nil {
			return nil, err
		}
		conn, err := h.spec.TLS.Client(ctx, r.link, addr, "http/1.1")
		if err != nil {
			return nil, err
		}
		r.Conn = conn
		return r, nil
	}
	return &websocket.Dialer{
		NetDialContext:    plain,
		NetDialTLSContext: secure,                                 // the library knows wss however it is written
		HandshakeTimeout:  time.Duration(h.spec.HandshakeTimeout), // from when it is our turn
		ReadBufferSize:    readBuffer,
		WriteBufferSize:   writeBuffer,
		WriteBufferPool:   &h.writeBuffers,
		Subprotocols:      h.spec.Subprotocols,
		EnableCompression: h.spec.Compression && !h.plain,
	}
}

// isTimeout tells whether a deadline has passed. The library wraps os.ErrDeadlineExceeded so that it can't be found.
func isTimeout(err error) bool {
	network, ok := errors.AsType[net.Error](err)
	return ok && network.Timeout()
}

// failedDial is an attempt that got no answer.
func failedDial(err error) *ended {
	why := end(paceBackoff, "connect: %w", resources.ExplainTLS(err))
	why.result = resources.ConnectFailed
	if resources.IsBlocked(err) {
		why.pace, why.result = paceMax, resources.ConnectBlocked
	}
	if errors.Is(err, tokens.ErrRefused) {
		why.pace, why.state, why.result = paceAuth, resources.StateAuthFailed, resources.ConnectAuth
	}
	return why
}

// maxURLAnswer is how much of an answer is read that holds the url.
const maxURLAnswer = 64 << 10

// answerTerms are what url_from.extract may name.
type answerTerms struct {
	Data any `expr:"data"` // as JSON has it; text when it is none
}

// refusalTerms is the environment of resume.invalid_when.
type refusalTerms struct {
	Status  int               `expr:"status"`
	Headers map[string]string `expr:"headers"` // names in lower case
	Data    any               `expr:"data"`
}

// address is where to connect to.
type address struct {
	url   string
	usual bool // it is not where a session is to be resumed
	alien bool // a server has named it in a message, and it is another's: it gets none of our credentials
}

// header reads the secrets, gets a token if need be, and adds the epoch.
func (h *heldSocket) header(to address) (http.Header, error) {
	header := http.Header{}
	var err error
	switch {
	case to.alien:
	case h.callers != nil && h.callers.auth != nil:
		ctx, cancel := resources.WithTimeout(h.ctx, time.Duration(h.spec.HandshakeTimeout), h.spec.errLate())
		defer cancel()
		header, err = h.callers.auth.Header(ctx)
		h.callers.used[h.callers.auth] = header
	default:
		header, err = h.spec.Headers.Read()
	}
	if err != nil {
		return nil, err
	}
	if to.usual && h.callers != nil && h.callers.cookies != "" && header.Get("Cookie") == "" {
		header.Set("Cookie", h.callers.cookies)
	}
	header.Set(resources.FenceHeader, strconv.FormatInt(h.epoch, 10))
	return header, nil
}

// refused is a handshake that was answered with something else.
func (h *heldSocket) refused(to address, header http.Header, resp *http.Response) *ended {
	body := resources.ReadRefusal(resp.Body)
	why := refusedDial("connect", resp.StatusCode, resp.Header, body)
	if h.spec.Compression && resp.StatusCode == http.StatusBadRequest {
		if h.plain = !h.plain; h.plain { // so answers a server that can accept no way to compress, among others
			why.err = fmt.Errorf("%w; the next connection is made without compression", why.err)
		}
	}
	if resources.TooMany(resp.StatusCode) {
		h.budgets.Rest(resources.HostOf(h.home()), why.atLeast)
	}
	if h.spec.URLFrom != nil && to.usual && why.status == http.StatusUnauthorized {
		why.token = tokenSuspect // the url was issued for the token of url_from
	}
	if h.memory.isInvalidatedBy(resp, body) {
		h.memory.forget()
		why.state, why.pace = resources.StateBackingOff, paceBackoff
		why.err = fmt.Errorf("the session can't be resumed (resume.invalid_when): the server answered %d%s", why.status, resources.Said(body))
		h.gap = cmp.Or(h.gap, &resources.Gap{})
		h.gap.Reason = why.Error()
	}
	if h.callers != nil && h.callers.auth != nil {
		h.callers.auth.Answered(h.ctx, header, resp.StatusCode)
		if why.status == http.StatusUnauthorized && !h.callers.renewed {
			h.renewToken(to, header, why)
		}
	}
	return why
}

// address returns where to connect to now.
func (h *heldSocket) address() (address, *ended) {
	to, err := h.memory.address(h.spec)
	if err != nil {
		h.memory.astray = true
		return address{}, end(paceBackoff, "connect: resume.url: %w", err)
	}
	if to.url != "" {
		return to, nil
	}
	to = address{usual: true}
	if h.spec.URLFrom != nil {
		var why *ended
		if to.url, why = h.askAddress(); why != nil {
			return address{}, why
		}
	} else if to.url, err = h.fillOwnURL(); err != nil {
		return address{}, failedDial(err)
	}
	h.memory.begin(to.url)
	return to, nil
}

// fillOwnURL returns the spec's url with its secrets and captured values.
func (h *heldSocket) fillOwnURL() (string, error) {
	if h.memory == nil {
		return h.spec.Secrets.FillURL(h.url)
	}
	return fillURL(h.url, h.memory.url, sendTerms{terms: terms{Resume: h.memory.values()}}, h.spec.Secrets)
}

// askAddress calls url_from.
func (h *heldSocket) askAddress() (string, *ended) {
	from := h.spec.URLFrom
	said, why := h.ask("url_from", &from.call, h.callers.url, terms{})
	if why != nil {
		return "", why
	}
	raw := said.body
	answer := resources.ParseData(raw)
	found, err := from.Extract.Eval(answerTerms{Data: answer})
	to, isText := found.(string)
	switch {
	case err != nil:
		return "", rejected(paceBackoff, "ask url_from: extract: %w", err).withVerdict(tokenSuspect)
	case !isText || to == "":
		return "", rejected(paceBackoff, "ask url_from: extract finds no text in the answer; is it an error, or is url_from.extract wrong?%s",
			resources.Said(raw)).withVerdict(tokenSuspect)
	}
	if err := h.spec.judge(to, from.URL); err != nil {
		return "", rejected(paceBackoff, "ask url_from: %w", err)
	}
	h.callers.answer, h.callers.cookies = answer, cookiesFor(to, said)
	return to, nil
}

// cookiesFor returns those of an answer's cookies that its server lets go to a url, as browsers send them.
func cookiesFor(to string, said answered) string {
	u, err := url.Parse(to)
	if err != nil || len(said.cookies) == 0 {
		return ""
	}
	jar, _ := cookiejar.New(&cookiejar.Options{PublicSuffixList: publicsuffix.List}) // it never fails
	jar.SetCookies(said.by, said.cookies)
	u.Scheme = map[string]string{"ws": "http", "wss": "https"}[u.Scheme]
	r := &http.Request{Header: http.Header{}}
	for _, c := range jar.Cookies(u) {
		r.AddCookie(c)
	}
	return r.Header.Get("Cookie")
}

// rejected is an answer that is no use.
func rejected(p pace, format string, args ...any) *ended {
	why := end(p, format, args...)
	why.result = resources.ConnectRejected
	return why
}

// refusedDial is an answer other than the one asked for.
func refusedDial(doing string, status int, header http.Header, body []byte) *ended {
	said := fmt.Sprintf("%s: the server answered %d %s%s", doing, status, http.StatusText(status), resources.Said(body))
	var why *ended
	switch status {
	case http.StatusSwitchingProtocols:
		why = rejected(paceMax, "%s: the server answered 101, but not as a websocket does "+
			"(Upgrade, Connection or Sec-WebSocket-Accept is wrong)", doing)
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound:
		why = end(paceAuth, "%s; see its url, headers and auth", said)
		why.state, why.result = resources.StateAuthFailed, resources.ConnectAuth
	case http.StatusTooManyRequests, http.StatusTeapot, http.StatusServiceUnavailable:
		why = &ended{state: resources.StateBackingOff, err: errors.New(said)}
		why.atLeast, why.result = resources.RetryAfter(header, time.Now(), time.Hour), resources.ConnectThrottled
	case http.StatusMovedPermanently, http.StatusFound, http.StatusTemporaryRedirect, http.StatusPermanentRedirect:
		why = rejected(paceMax, "%s, to %s; put that address into the spec", said, resources.RedactURL(header.Get("Location")))
	default:
		why = rejected(paceBackoff, "%s", said)
	}
	why.status = status
	return why
}

// maxAnswer is how much of an answer is read.
const maxAnswer = 64 << 10

// callers make the requests by HTTP that a spec asks for with each connection.
type callers struct {
	auth *post.Poster   // knows the credentials of the handshake; nil: there are none
	url  *post.Poster   // of url_from; nil: there is none
	subs []*post.Poster // of subscribe_http

	keepalive *post.Poster                 // nil if keepalive_http is absent or shares the poster of url_from
	used      map[*post.Poster]http.Header // the credentials that each poster last opened a connection with
	renewed   bool                         // a token was renewed after a 401 since the last connection

	answer  any    // to url_from, for what is sent on the connection
	cookies string // that came with it, for the handshake
}

// urlAnswer is what url_from has answered last, nil if there is none.
func (c *callers) urlAnswer() any {
	if c == nil {
		return nil
	}
	return c.answer
}

func (r *Runner) newCallers(s *spec, url string, cache *tokens.Cache) *callers {
	if s.URLFrom == nil && s.Auth.Header() == "" && len(s.Requests) == 0 && s.Keepalive == nil {
		return nil
	}
	c := &callers{used: map[*post.Poster]http.Header{}}
	if s.Auth.Header() != "" {
		self := post.Endpoint{URL: url, Headers: s.Headers, Auth: s.Auth, TLS: s.TLS}
		c.auth = r.clients.Open(&post.Target{Endpoint: self}, s.Network, 0).UseTokens(cache)
	}
	if s.URLFrom != nil {
		c.url = r.clients.Open(&post.Target{Endpoint: s.URLFrom.Endpoint}, s.Network, 0).UseTokens(cache)
	}
	for i := range s.Requests {
		c.subs = append(c.subs, r.clients.Open(&post.Target{Endpoint: s.Requests[i].Endpoint}, s.Network, 0).UseTokens(cache))
	}
	if k := s.Keepalive; k != nil && (c.url == nil || len(k.Headers) > 0 || k.Auth.Header() != "" || k.TLS != resources.TLS{}) {
		c.keepalive = r.clients.Open(&post.Target{Endpoint: k.Endpoint}, s.Network, 0).UseTokens(cache)
	}
	return c
}

// answered is what came of a call.
type answered struct {
	body    []byte
	by      *url.URL
	cookies []*http.Cookie
}

// ask makes a request that is part of connecting, and records its credentials for discardTokens.
func (h *heldSocket) ask(field string, c *call, by *post.Poster, values terms) (answered, *ended) {
	said, why := h.callHTTP(h.ctx, field, c, by, sendTerms{terms: values, URLFrom: h.callers.answer})
	if why == nil && c.Auth.Header() != "" {
		ctx, cancel := resources.WithTimeout(h.ctx, time.Duration(c.Timeout), nil)
		defer cancel()
		h.callers.used[by], _ = by.Header(ctx) // the cached token; after an error there is none to discard
	}
	return said, why
}

// callHTTP makes the request that a field of the spec describes, and returns the answer.
func (h *heldSocket) callHTTP(ctx context.Context, field string, c *call, by *post.Poster, values sendTerms) (answered, *ended) {
	doing, timeout := "ask "+field, time.Duration(c.Timeout)
	ctx, cancel := resources.WithTimeout(ctx, timeout, fmt.Errorf("no answer within %s (%s.timeout)", timeout, field))
	defer cancel()
	resp, err := h.fetch(ctx, c, by, values)
	if err != nil {
		return answered{}, failedDial(fmt.Errorf("%s: %w", doing, err))
	}
	defer resp.Body.Close()
	if resp.Status < 200 || resp.Status > 299 {
		return answered{}, refusedDial(doing, resp.Status, resp.Header, resources.ReadRefusal(resp.Body))
	}
	raw, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer+1))
	switch {
	case err != nil:
		return answered{}, failedDial(fmt.Errorf("%s: %w", doing, err))
	case len(raw) > maxAnswer:
		return answered{}, rejected(paceMax, "%s: the answer has more than %d bytes; is it the right url?", doing, maxAnswer)
	}
	return answered{raw, resp.URL, (&http.Response{Header: resp.Header}).Cookies()}, nil
}

func (h *heldSocket) fetch(ctx context.Context, c *call, by *post.Poster, values sendTerms) (*post.Response, error) {
	to, err := fillURL(c.URL, c.urlTemplate, values, c.Secrets)
	if err != nil {
		return nil, err
	}
	request := post.Request{Method: c.Method, URL: to, Header: http.Header{"Accept": {"application/json"}}}
	if len(c.Body) > 0 {
		body, err := h.spec.fill(c.Body, values.terms, values.URLFrom)
		if err != nil {
			return nil, fmt.Errorf("body: %w", err)
		}
		request.Body = []byte(body)
		if strings.HasPrefix(body, "{") {
			request.Header.Set("Content-Type", "application/json")
		}
	}
	return by.Fetch(ctx, request)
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
