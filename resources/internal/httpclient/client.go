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

// classifyResponse sets resp.Accepted and resp.Unclear from the success expression or, without one, from the status.
func (t *Target) classifyResponse(resp *BufferedResponse) {
	ok := resp.Status/100 == 2
	if t.Success.Empty() {
		resp.Accepted = ok
		return
	}
	data := expr.ParseData(resp.Body)
	accepted, err := t.Success.Eval(successEnv{resp.Status, httpx.FlattenHeader(resp.Header), string(resp.Body), data})
	switch _, isText := data.(string); {
	case resp.truncated && (t.Success.Uses("body") || t.Success.Uses("data")):
		accepted, err = false, errors.New("the body is incomplete, or larger than 64 KiB")
	case err != nil && isText && t.Success.Uses("data"):
		err = fmt.Errorf("the body is not a JSON object: %w", err)
	}
	resp.Accepted = accepted
	if ok && err != nil {
		resp.Unclear = fmt.Errorf("evaluate success: %w", err)
	}
}

// detectLoginRedirect sets resp.ToLogin and clears resp.Accepted if resp redirects the request for the URL asked to the
// login page. This overrules a success expression that accepts redirects, which would lose every message once the
// session has ended. An expression that reads the headers can tell redirects apart, so what it accepts stays accepted.
func (t *Target) detectLoginRedirect(asked string, resp *BufferedResponse) {
	if !isRedirect(resp.Status) || resp.Accepted && t.Success.Uses("headers") {
		return
	}
	if from, err := url.Parse(asked); err == nil && t.Auth.isLoginURL(from, findLocation(from, resp.Status, resp.Header)) {
		resp.ToLogin, resp.Accepted = true, false
	}
}

// Check validates the target. See Endpoint.Check.
func (t *Target) Check(r Description, n *egress.Network, own ...string) error {
	own = append(own, headerID, headerTimestamp, headerSignature, t.Signing.headerName())
	return errors.Join(t.Endpoint.Check(r, t.Auth.NeedsToken(), n, own...), t.Signing.check())
}

// Client makes requests to one target. It may be used concurrently.
type Client struct {
	target                *Target
	network               egress.Network
	pool                  *pool
	forwarding            *pool                // for requests that the proxy forwards; nil without a proxy
	limiters              func() *hostLimiters // of the target's host
	limiterGate           chan struct{}        // semaphore: one request at a time may wait for the limiter
	tokens                *tokens.Client       // nil if auth needs no token
	hidden                *secrets.Set         // of the run
	rules                 relink.Rules         // the same
	pools                 *Pools
	history, queryHistory limit.AttemptHistory // of Post and of Query
	digest                digestState

	unauthorized atomic.Bool // the last response of Fetch was a 401
}

// Open returns a Client for t, which shares the tokens and secrets of the run that owns cache. It does not connect.
func (ps *Pools) Open(t *Target, n egress.Network, connectTimeout time.Duration, cache *tokens.Cache) *Client {
	settings := connSettings{TLS: t.TLS, Network: n, ConnectTimeout: connectTimeout}
	pool := ps.ensurePool(settings)
	c := &Client{
		target: t, network: n, pool: pool, pools: ps, hidden: cache.Secrets, rules: cache.Rules, limiterGate: make(chan struct{}, 1),
		limiters: sync.OnceValue(func() *hostLimiters { return ps.ensureLimiters(pool, httpx.HostOf(t.Description.Outline())) }),
	}
	if n.Proxy != "" {
		settings.Forward = true
		c.forwarding = ps.ensurePool(settings)
	}
	if t.Auth.NeedsToken() {
		c.tokens = &tokens.Client{Cache: cache}
	}
	if l := t.Auth.login; l != nil && ps.sample == nil {
		cache.KeepFresh(l, c.prepareLogin)
	}
	return c
}

// Message is a message to deliver.
type Message struct {
	ID      string // sent as webhook-id, and signed
	Header  http.Header
	Body    []byte // not read after Post has returned
	HasSlot bool   // the caller has reserved a slot for the message
	Once    bool   // the message is not repeated after a refusal, such as a 401 when there are new credentials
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
func (c *Client) Post(ctx context.Context, m Message) (*BufferedResponse, error) {
	limiter := c.limiters().choose(&c.history)
	if !m.HasSlot {
		if err := c.acquireSlot(ctx, limiter); err != nil {
			return nil, c.newError(c.target.Description.Outline(), err, false)
		}
		defer limiter.release(1)
	}
	if c.target.Auth.NeedsToken() {
		ctx = c.bindSlot(ctx, limiter)
	}
	header, token, err := c.buildHeader(ctx, m.Header)
	if err != nil {
		return nil, c.newError(c.target.Description.Outline(), err, false)
	}
	resp, err := c.deliver(ctx, limiter, m, header, token)
	if err != nil || resp.Accepted || resp.Status != http.StatusUnauthorized || m.Once {
		return resp, err
	}
	renewed, newToken, err := c.buildHeader(ctx, m.Header)
	if err != nil && c.target.Auth.NeedsToken() { // only the token endpoint can tell whether the account is at fault
		return nil, c.newError(c.target.Description.Outline(), fmt.Errorf("the server responded 401: %w", err), false)
	}
	differs := err == nil && newToken.Value != token.Value
	for name, values := range renewed {
		differs = differs || !slices.Equal(values, header[name])
	}
	if differs {
		return c.deliver(ctx, limiter, m, renewed, newToken)
	}
	return resp, nil
}

// deliver completes and signs a message, sends it with header, and judges the message and the token by the response.
func (c *Client) deliver(ctx context.Context, limiter *connLimiter, m Message, header http.Header, token tokens.Access) (*BufferedResponse, error) {
	t := c.target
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
		return nil, c.newError(t.Description.Outline(), err, false)
	}
	r.turn, r.beforeWrite = limiter.window.Track(ctx, &c.history), m.BeforeWrite
	resp, err := c.doAuthorized(ctx, &r)
	r.turn.End(false) // unless the receiver has responded
	if err != nil {
		return nil, err
	}
	t.classifyResponse(resp)
	t.detectLoginRedirect(r.url, resp)
	switch {
	case resp.Accepted && resp.Status < http.StatusBadRequest:
	case resp.ToLogin, resp.Status/100 == 2:
		token.Suspect(ctx)
	default:
		token.ReportStatus(ctx, resp.Status)
	}
	if !resp.request.written && (resp.Accepted || resp.Unclear != nil) {
		return nil, c.newError(r.url, fmt.Errorf("the server responded %d before the body was sent, so it does not have the message%s",
			resp.Status, map[string]string{ExpectContinue: `; set connection to "fresh" for this receiver`}[r.mode]), resp.request.sent)
	}
	return resp, nil
}

// acquireSlot waits for a connection slot of the host. Only one request per Client is queued at the limiter, so that a
// Client with many requests does not starve the others. A limit.Timeout stands still meanwhile.
func (c *Client) acquireSlot(ctx context.Context, limiter *connLimiter) error {
	defer limit.Pause(ctx)()
	select {
	case c.limiterGate <- struct{}{}:
	case <-ctx.Done():
		return fence.Cause(ctx)
	}
	defer func() { <-c.limiterGate }()
	return limiter.acquire(ctx, chooseLead(&c.history, firstLead))
}

// bindSlot returns the context for a request that gives up its connection slot while it logs in.
func (c *Client) bindSlot(ctx context.Context, limiter *connLimiter) context.Context {
	return limit.WithLender(ctx, func() func() {
		limiter.release(1)
		return func() {
			if c.acquireSlot(ctx, limiter) != nil { // the request reports the end of ctx
				limiter.take(1)
			}
		}
	})
}

// queryTimeout is the timeout that Query declares to the limit.Window that bounds the concurrent queries of a server.
// It ends no request that has begun, but a query that has waited twice as long for a silent server fails unsent.
const queryTimeout = 15 * time.Second

// Query makes one request without a body to another URL of the same spec, with the target's headers and credentials.
// The caller has filled in that URL.
func (c *Client) Query(ctx context.Context, method, to string, h http.Header) (*BufferedResponse, error) {
	header, token, err := c.buildHeader(ctx, h)
	if err != nil {
		return nil, c.newError(to, err, false)
	}
	turn, err := c.pools.queries.Await(ctx, httpx.HostOf(to), limit.Attempt{Timeout: queryTimeout, History: &c.queryHistory})
	if err != nil {
		return nil, c.newError(to, err, false)
	}
	turn.Begin(ctx)
	resp, err := c.doAuthorized(ctx, &request{method: method, url: to, header: header, turn: turn})
	turn.End(false) // unless the server has responded
	if err == nil {
		token.ReportStatus(ctx, resp.Status)
	}
	return resp, err
}

// Authorize returns the target's current headers and credentials, for a request that is sent by other means, such as a
// WebSocket handshake. It also returns the access token, which may be in no header. It may read files or request a
// token.
func (c *Client) Authorize(ctx context.Context) (http.Header, tokens.Access, error) {
	return c.buildHeader(ctx, nil)
}

// buildHeader returns the target's headers and credentials, overridden by extra, and its access token.
func (c *Client) buildHeader(ctx context.Context, extra http.Header) (http.Header, tokens.Access, error) {
	const signatures = 3 // headers that Signing.sign adds
	header, err := c.target.Description.ReadHeaders(len(extra) + 1 + signatures)
	if err != nil {
		return nil, tokens.Access{}, err
	}
	token, err := c.setAuthHeader(ctx, header)
	if err != nil {
		return nil, tokens.Access{}, err
	}
	maps.Copy(header, extra)
	return header, token, nil
}

// doAuthorized sends r, with digest authentication if the target uses it.
func (c *Client) doAuthorized(ctx context.Context, r *request) (*BufferedResponse, error) {
	var resp *BufferedResponse
	err := c.withDigestAuth(r, func() (int, http.Header, error) {
		var err error
		if resp, err = c.do(ctx, r); err != nil {
			return 0, nil, err
		}
		r.turn.End(resp.Status < http.StatusBadGateway)
		return resp.Status, resp.Header, nil
	})
	if err != nil {
		return nil, err
	}
	return resp, nil
}
