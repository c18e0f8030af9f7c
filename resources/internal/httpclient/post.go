package httpclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/specs/secrets"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/relink"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// Description is a *placeholder.Request of any environment.
type Description interface {
	Check(prefix string, hasToken bool, checkURL func(field, plain string) error, own ...string) error
	Outline() string
	Address() (string, error)
	ReadHeaders(room int) (http.Header, error)
	RedactURL(raw string) string
}

// Endpoint holds the spec fields that give access to an HTTP server. A spec embeds it beside a placeholder.Request.
type Endpoint struct {
	Auth Auth       `json:"auth"`
	TLS  egress.TLS `json:"tls"`

	Description Description // set by Check
}

// Check makes r the endpoint's request, and validates both without accessing files or the network. hasToken means that
// r may use a token. own lists headers that the caller sets, which the spec therefore must not.
func (e *Endpoint) Check(r Description, hasToken bool, n *egress.Network, own ...string) error {
	e.Description = r
	own = append(own, "Connection", "Content-Length", "Expect", "Host", "Keep-Alive", "Te", "Trailer", "Transfer-Encoding", "Upgrade",
		cluster.FenceHeader, e.Auth.Header())
	return errors.Join(r.Check("", hasToken, n.CheckURL, own...), e.Auth.Check(n), e.TLS.Check())
}

// Target is an endpoint to which a webhook or sink delivers messages. Start from DefaultTarget.
type Target struct {
	Endpoint
	Method     string                            `json:"method" oneof:"POST PUT PATCH DELETE GET"`       // empty: POST
	Connection string                            `json:"connection" oneof:"fresh reuse expect_continue"` // empty: Reuse
	Success    expr.Expression[successEnv, bool] `json:"success"`                                        // empty: any 2xx
	Signing    Signing                           `json:"signing"`
}

// successEnv is the environment of a success expression.
type successEnv struct {
	Status  int               `expr:"status"`
	Headers map[string]string `expr:"headers"` // names in lower case
	Body    string            `expr:"body"`
	Data    any               `expr:"data"` // the body as JSON; text if it is not JSON
}

// DefaultTarget returns the defaults of the fields that a spec leaves out.
func DefaultTarget() Target {
	return Target{Method: http.MethodPost, Connection: Reuse, Signing: DefaultSigning()}
}

// classifyResponse sets a.Accepted and a.Unclear from the success expression or, without one, from the status.
func (t *Target) classifyResponse(a *Answer) {
	ok := a.Status/100 == 2
	if t.Success.Empty() {
		a.Accepted = ok
		return
	}
	data := expr.ParseData(a.Body)
	accepted, err := t.Success.Eval(successEnv{a.Status, httpx.FlattenHeader(a.Header), string(a.Body), data})
	switch _, isText := data.(string); {
	case a.truncated && (t.Success.Uses("body") || t.Success.Uses("data")):
		accepted, err = false, errors.New("the body is incomplete, or larger than 64 KiB")
	case err != nil && isText && t.Success.Uses("data"):
		err = fmt.Errorf("the body is not a JSON object: %w", err)
	}
	a.Accepted = accepted
	if ok && err != nil {
		a.Unclear = fmt.Errorf("evaluate success: %w", err)
	}
}

// detectLoginRedirect sets a.ToLogin for the response to a request for the URL asked. A success expression that accepts
// redirects would lose every message after the end of a session, so it is overruled unless it examines the headers.
func (t *Target) detectLoginRedirect(asked string, a *Answer) {
	if !isRedirect(a.Status) || a.Accepted && t.Success.Uses("headers") {
		return
	}
	if from, err := url.Parse(asked); err == nil && t.Auth.isLoginURL(from, findLocation(from, a.Status, a.Header)) {
		a.ToLogin, a.Accepted = true, false
	}
}

// Check validates the target. See Endpoint.Check.
func (t *Target) Check(r Description, n *egress.Network, own ...string) error {
	own = append(own, headerID, headerTimestamp, headerSignature, t.Signing.headerName())
	return errors.Join(t.Endpoint.Check(r, t.Auth.NeedsToken(), n, own...), t.Signing.check())
}

// Poster makes requests to one target. It may be used concurrently.
type Poster struct {
	target              *Target
	network             egress.Network
	pool                *pool
	forwarding          *pool                // for requests that the proxy forwards; nil without a proxy
	limiters            func() *hostLimiters // of the target's host
	limiterGate         chan struct{}        // semaphore: one request at a time may wait for the limiter
	tokens              *tokens.Client       // nil if auth needs no token
	hidden              *secrets.Set         // of the run
	rules               relink.Rules         // the same
	clients             *Clients
	history, askHistory limit.History // of Post and of Ask
	digest              digestState

	unauthorized atomic.Bool // the last response of Fetch was a 401
}

// Open returns a Poster for t, which shares the tokens and secrets of the run that owns cache. It does not connect.
func (c *Clients) Open(t *Target, n egress.Network, connectTimeout time.Duration, cache *tokens.Cache) *Poster {
	settings := connSettings{TLS: t.TLS, Network: n, ConnectTimeout: connectTimeout}
	pool := c.findPool(settings)
	p := &Poster{
		target: t, network: n, pool: pool, clients: c, hidden: cache.Secrets, rules: cache.Rules, limiterGate: make(chan struct{}, 1),
		limiters: sync.OnceValue(func() *hostLimiters { return c.findLimiters(pool, httpx.HostOf(t.Description.Outline())) }),
	}
	if n.Proxy != "" {
		settings.Forward = true
		p.forwarding = c.findPool(settings)
	}
	if t.Auth.NeedsToken() {
		p.tokens = &tokens.Client{Cache: cache}
	}
	if l := t.Auth.login; l != nil && c.sample == nil {
		cache.KeepFresh(l, p.prepareLogin)
	}
	return p
}

// Message is a message to deliver.
type Message struct {
	ID     string // sent as webhook-id, and signed
	Header http.Header
	Body   []byte // not read after Post has returned
	Placed bool   // the caller has reserved one of its Places for the message
	Once   bool   // the message is not repeated after a refusal, such as a 401 when there are new credentials
	// Fill, if not nil, completes the headers of each request for the message, and returns its URL, which must have
	// the target's host and port. token is the request's access token, or "".
	Fill func(h http.Header, token string) (to string, err error)
	// BeforeWrite, if not nil, is called whenever a request for the message has its connection and has written nothing.
	// A limit.Timeout stands still meanwhile. An error ends the request unsent. Otherwise onWrite is called, on any
	// goroutine, when the request begins to leave.
	BeforeWrite func() (onWrite func(), err error)
}

// Post delivers a message and returns the response, whatever its status, or an *Error. It adds the target's headers,
// credentials and signature. The message's headers override the target's. After a 401, Post sends the message once more
// if it can get different credentials.
func (p *Poster) Post(ctx context.Context, m Message) (*Answer, error) {
	limiter := p.limiters().choose(&p.history)
	if !m.Placed {
		if err := p.acquireSlot(ctx, limiter); err != nil {
			return nil, p.newError(p.target.Description.Outline(), err, false)
		}
		defer limiter.release(1)
	}
	if p.target.Auth.NeedsToken() {
		ctx = p.bindSlot(ctx, limiter)
	}
	header, token, err := p.buildHeader(ctx, m.Header)
	if err != nil {
		return nil, p.newError(p.target.Description.Outline(), err, false)
	}
	answer, err := p.deliver(ctx, limiter, m, header, token)
	if err != nil || answer.Accepted || answer.Status != http.StatusUnauthorized || m.Once {
		return answer, err
	}
	renewed, newToken, err := p.buildHeader(ctx, m.Header)
	if err != nil && p.target.Auth.NeedsToken() { // only the token endpoint can tell whether the account is at fault
		return nil, p.newError(p.target.Description.Outline(), fmt.Errorf("the server responded 401: %w", err), false)
	}
	differs := err == nil && newToken.Value != token.Value
	for name, values := range renewed {
		differs = differs || !slices.Equal(values, header[name])
	}
	if differs {
		return p.deliver(ctx, limiter, m, renewed, newToken)
	}
	return answer, nil
}

// deliver completes and signs a message, sends it with header, and judges the message and the token by the response.
func (p *Poster) deliver(ctx context.Context, limiter *connLimiter, m Message, header http.Header, token tokens.Access) (*Answer, error) {
	t := p.target
	r := request{method: cmp.Or(t.Method, http.MethodPost), header: header, body: m.Body, mode: cmp.Or(t.Connection, Reuse), isMessage: true}
	var err error
	if m.Fill == nil {
		r.url, err = t.Description.Address()
	} else {
		r.header = header.Clone() // Post compares the original with new credentials
		r.url, err = m.Fill(r.header, token.Value)
		if err == nil && httpx.HostOf(r.url) != httpx.HostOf(t.Description.Outline()) {
			err = errors.New("the url of the message names another host")
		}
	}
	if err == nil {
		err = t.Signing.sign(r.header, m.ID, time.Now(), m.Body)
	}
	if err != nil {
		return nil, p.newError(t.Description.Outline(), err, false)
	}
	r.turn, r.beforeWrite = limiter.window.Track(ctx, &p.history), m.BeforeWrite
	a, err := p.doAuthorized(ctx, &r)
	r.turn.End(false) // unless the receiver has responded
	if err != nil {
		return nil, err
	}
	t.classifyResponse(a)
	t.detectLoginRedirect(r.url, a)
	switch {
	case a.Accepted && a.Status < http.StatusBadRequest:
	case a.ToLogin, a.Status/100 == 2:
		token.Suspect(ctx)
	default:
		token.ReportStatus(ctx, a.Status)
	}
	if !a.request.written && (a.Accepted || a.Unclear != nil) {
		return nil, p.newError(r.url, fmt.Errorf("the server responded %d before the body was sent, so it does not have the message%s",
			a.Status, map[string]string{ExpectContinue: `; set connection to "fresh" for this receiver`}[r.mode]), a.request.sent)
	}
	return a, nil
}

// acquireSlot waits for a connection slot of the host. Only one request per Poster is queued at the limiter, so that a
// Poster with many requests does not starve the others. A limit.Timeout stands still meanwhile.
func (p *Poster) acquireSlot(ctx context.Context, limiter *connLimiter) error {
	defer limit.Pause(ctx)()
	select {
	case p.limiterGate <- struct{}{}:
	case <-ctx.Done():
		return fence.Cause(ctx)
	}
	defer func() { <-p.limiterGate }()
	return limiter.acquire(ctx, chooseLead(&p.history, firstLead))
}

// bindSlot returns the context for a request that gives up its connection slot while it logs in.
func (p *Poster) bindSlot(ctx context.Context, limiter *connLimiter) context.Context {
	return limit.WithLender(ctx, func() func() {
		limiter.release(1)
		return func() {
			if p.acquireSlot(ctx, limiter) != nil { // the request reports the end of ctx
				limiter.take(1)
			}
		}
	})
}

// askTimeout is the timeout by which a server's window judges a request of Ask.
const askTimeout = 15 * time.Second

// Ask makes one request without a body to another URL of the same spec, with the target's headers and credentials. The
// caller has filled in that URL.
func (p *Poster) Ask(ctx context.Context, method, to string, h http.Header) (*Answer, error) {
	header, token, err := p.buildHeader(ctx, h)
	if err != nil {
		return nil, p.newError(to, err, false)
	}
	turn, err := p.clients.asks.Await(ctx, httpx.HostOf(to), limit.Attempt{Timeout: askTimeout, History: &p.askHistory})
	if err != nil {
		return nil, p.newError(to, err, false)
	}
	turn.Begin(ctx)
	a, err := p.doAuthorized(ctx, &request{method: method, url: to, header: header, turn: turn})
	turn.End(false) // unless the server has responded
	if err == nil {
		token.ReportStatus(ctx, a.Status)
	}
	return a, err
}

// Authorize returns the target's current headers and credentials, for a request that is sent by other means, such as a
// WebSocket handshake. It also returns the access token, which may be in no header. It may read files or request a
// token.
func (p *Poster) Authorize(ctx context.Context) (http.Header, tokens.Access, error) {
	return p.buildHeader(ctx, nil)
}

// buildHeader returns the target's headers and credentials, overridden by extra, and its access token.
func (p *Poster) buildHeader(ctx context.Context, extra http.Header) (http.Header, tokens.Access, error) {
	const signatures = 3 // headers that Signing.sign adds
	header, err := p.target.Description.ReadHeaders(len(extra) + 1 + signatures)
	if err != nil {
		return nil, tokens.Access{}, err
	}
	token, err := p.setAuthHeader(ctx, header)
	if err != nil {
		return nil, tokens.Access{}, err
	}
	maps.Copy(header, extra)
	return header, token, nil
}

// doAuthorized sends r, with digest authentication if the target uses it.
func (p *Poster) doAuthorized(ctx context.Context, r *request) (*Answer, error) {
	var answer *Answer
	err := p.withDigestAuth(r, func() (int, http.Header, error) {
		var err error
		if answer, err = p.do(ctx, r); err != nil {
			return 0, nil, err
		}
		r.turn.End(answer.Status < http.StatusBadGateway)
		return answer.Status, answer.Header, nil
	})
	if err != nil {
		return nil, err
	}
	return answer, nil
}
