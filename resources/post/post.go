package post

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/feed/httpx"
	"github.com/drm-cluster/drm/internal/feed/tokens"
	"github.com/drm-cluster/drm/resources"
)

// Endpoint holds the spec fields that describe an HTTP server, shared by all kinds and sinks that call one.
type Endpoint struct {
	URL     string            `json:"url" holes:"filled"`
	Secrets resources.Secrets `json:"secrets"` // for ${secret:name} in the url
	Headers resources.Headers `json:"headers"`
	Auth    Auth              `json:"auth"`
	TLS     resources.TLS     `json:"tls"`
}

// Check validates the endpoint without accessing files or the network. own lists headers that the caller sets, which
// the spec therefore must not.
func (e *Endpoint) Check(n *resources.Network, own ...string) error {
	own = append(own, "Connection", "Content-Length", "Expect", "Host", "Keep-Alive", "Te", "Trailer", "Transfer-Encoding", "Upgrade",
		resources.FenceHeader)
	if name := e.Auth.Header(); name != "" {
		own = append(own, name)
	}
	return errors.Join(e.CheckURL(n, "url", e.URL), e.Secrets.Check(), e.Headers.Check(own...), e.Auth.Check(n), e.TLS.Check())
}

// CheckURL validates a URL of the spec that may contain placeholders for the endpoint's secrets.
func (e *Endpoint) CheckURL(n *resources.Network, field, raw string) error {
	plain, err := e.Secrets.CheckURL(field, raw)
	if plain == "" && err != nil {
		return err
	}
	return errors.Join(err, n.CheckURL(field, plain))
}

// Address returns the URL with its secrets filled in.
func (e *Endpoint) Address() (string, error) { return e.Secrets.FillURL(e.URL) }

// Target is an endpoint to which a webhook or sink delivers messages. Start from DefaultTarget.
type Target struct {
	Endpoint
	Method     string                                 `json:"method" oneof:"POST PUT PATCH DELETE GET"`       // empty: POST
	Connection string                                 `json:"connection" oneof:"fresh reuse expect_continue"` // empty: Reuse
	Success    resources.Expression[successEnv, bool] `json:"success"`                                        // empty: any 2xx
	Signing    Signing                                `json:"signing"`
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
	data := resources.ParseData(a.Body)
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

// Check validates the target. See Endpoint.Check.
func (t *Target) Check(n *resources.Network, own ...string) error {
	own = append(own, headerID, headerTimestamp, headerSignature, t.Signing.headerName())
	return errors.Join(t.Endpoint.Check(n, own...), t.Signing.check())
}

// Poster makes requests to one target. It may be used concurrently.
type Poster struct {
	target      *Target
	network     resources.Network
	pool        *pool
	forwarding  *pool               // for requests that the proxy forwards; nil without a proxy
	limiter     func() *connLimiter // of the target's host
	limiterGate chan struct{}       // semaphore: one request at a time may wait for the limiter
	tokens      *tokens.Cache       // nil if auth needs no token
	logins      *limit.Servers
	digest      digestState

	forbiddenAt  atomic.Int64 // Unix time at which a token was last dropped because of a 403
	unauthorized atomic.Bool  // the last response of Fetch was a 401
}

// Open returns a Poster for t. It does not connect.
func (c *Clients) Open(t *Target, n resources.Network, connectTimeout time.Duration) *Poster {
	settings := connSettings{TLS: t.TLS, Network: n, ConnectTimeout: connectTimeout}
	pool := c.findPool(settings)
	p := &Poster{
		target: t, network: n, pool: pool, logins: &c.logins, limiterGate: make(chan struct{}, 1),
		limiter: sync.OnceValue(func() *connLimiter { return c.findLimiter(pool, resources.HostOf(t.URL)) }),
	}
	if n.Proxy != "" {
		settings.Forward = true
		p.forwarding = c.findPool(settings)
	}
	if t.Auth.needsToken() {
		p.tokens = tokens.NewCache(context.Background(), nil, cluster.Claim{})
	}
	return p
}

// Message is a message to deliver.
type Message struct {
	ID     string // sent as webhook-id, and signed
	URL    string // replaces the target's URL, whose host and port it must have
	Header http.Header
	Body   []byte // not read after Post has returned
	Placed bool   // the caller has reserved one of its Places for the message
	Once   bool   // the message is not repeated after a refusal, such as a 401 when there are new credentials
}

// Post delivers a message and returns the response, whatever its status, or an *Error. It adds the target's headers,
// credentials and signature. The message's headers override the target's. After a 401, Post sends the message once more
// if it can get different credentials.
func (p *Poster) Post(ctx context.Context, m Message) (*Answer, error) {
	if !m.Placed {
		if err := p.acquireSlot(ctx); err != nil {
			return nil, p.newError(p.target.URL, err, false)
		}
		defer p.limiter().release(1)
	}
	header, err := p.buildHeader(ctx, m.Header)
	if err != nil {
		return nil, p.newError(p.target.URL, err, false)
	}
	answer, err := p.deliver(ctx, m, header)
	if err != nil || answer.Accepted || answer.Status != http.StatusUnauthorized || m.Once {
		return answer, err
	}
	renewed, err := p.buildHeader(ctx, m.Header)
	if err != nil && p.target.Auth.needsToken() { // only the token endpoint can tell whether the account is at fault
		return nil, p.newError(p.target.URL, fmt.Errorf("the server responded 401: %w", err), false)
	}
	for name, values := range renewed {
		if !slices.Equal(values, header[name]) {
			return p.deliver(ctx, m, renewed)
		}
	}
	return answer, nil
}

// deliver signs a message, sends it with header, and classifies the response.
func (p *Poster) deliver(ctx context.Context, m Message, header http.Header) (*Answer, error) {
	t := p.target
	r := request{method: cmp.Or(t.Method, http.MethodPost), header: header, body: m.Body, mode: cmp.Or(t.Connection, Reuse), isMessage: true, once: m.Once}
	var err error
	r.url, err = t.Secrets.FillURL(cmp.Or(m.URL, t.URL))
	if err == nil {
		err = t.Signing.sign(header, m.ID, time.Now(), m.Body)
	}
	if m.URL != "" && resources.HostOf(m.URL) != resources.HostOf(t.URL) {
		err = errors.New("the url of the message names another host")
	}
	if err != nil {
		return nil, p.newError(t.URL, err, false)
	}
	r.turn = p.limiter().window.Track(ctx)
	a, err := p.doAuthorized(ctx, &r)
	r.turn.End(false) // unless the receiver has responded
	if err != nil {
		return nil, err
	}
	if t.classifyResponse(a); !a.request.written && (a.Accepted || a.Unclear != nil) {
		return nil, p.newError(r.url, fmt.Errorf("the server responded %d before the body was sent, so it does not have the message%s",
			a.Status, map[string]string{ExpectContinue: `; set connection to "fresh" for this receiver`}[r.mode]), a.request.sent)
	}
	return a, nil
}

// acquireSlot waits for a connection slot of the host. Only one request per Poster is queued at the limiter, so that a
// Poster with many requests does not starve the others. A limit.Timeout stands still meanwhile.
func (p *Poster) acquireSlot(ctx context.Context) error {
	defer limit.Pause(ctx)()
	select {
	case p.limiterGate <- struct{}{}:
	case <-ctx.Done():
		return resources.Cause(ctx)
	}
	defer func() { <-p.limiterGate }()
	return p.limiter().acquire(ctx)
}

// Ask makes one request without a body to another URL of the same spec, with the target's headers and credentials.
func (p *Poster) Ask(ctx context.Context, method, to string, h http.Header) (*Answer, error) {
	header, err := p.buildHeader(ctx, h)
	if err != nil {
		return nil, p.newError(to, err, false)
	}
	filled, err := p.target.Secrets.FillURL(to)
	if err != nil {
		return nil, p.newError(to, err, false)
	}
	return p.doAuthorized(ctx, &request{method: method, url: filled, header: header})
}

// Header returns the target's current headers and credentials, for a request that is sent by other means, such as a
// WebSocket handshake. It may read files or request a token.
func (p *Poster) Header(ctx context.Context) (http.Header, error) { return p.buildHeader(ctx, nil) }

// buildHeader returns the target's headers and credentials, with their secrets resolved, overridden by extra.
func (p *Poster) buildHeader(ctx context.Context, extra http.Header) (http.Header, error) {
	const signatures = 3 // headers that Signing.sign adds
	header := make(http.Header, len(p.target.Headers)+len(extra)+1+signatures)
	if len(p.target.Headers) > 0 {
		own, err := p.target.Headers.Read()
		if err != nil {
			return nil, err
		}
		maps.Copy(header, own)
	}
	if err := p.setAuthHeader(ctx, header); err != nil {
		return nil, err
	}
	maps.Copy(header, extra)
	return header, nil
}

// doAuthorized sends r, with digest authentication if the target uses it, and discards a token that the server rejects.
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
	p.Answered(ctx, r.header, answer.Status)
	return answer, nil
}

// Request describes a request for Fetch.
type Request struct {
	Method    string
	URL       string      // the target's headers and credentials are sent only to the target's origin
	Header    http.Header // overrides the target's headers
	Default   http.Header // overridden by Header and by the target's headers
	Body      []byte      // for a POST
	Redirects int         // maximum number of redirects to follow for a GET
	// Finite means that the caller reads the whole body without pausing, so an HTTP/2 server may send 4 MiB ahead
	// instead of 256 KiB.
	Finite bool
	// FillHeader, if not nil, completes the headers for the URL to. Like credentials, it applies only to the target's origin.
	FillHeader func(h http.Header, to string) error
}

// Response is a response whose body has not been read yet.
type Response struct {
	Status int
	Header http.Header
	Body   io.ReadCloser // not decompressed; fails when the context of Fetch ends; must be closed
	URL    *url.URL      // the final URL, after redirects
	Bare   bool          // the request was sent without the target's headers and credentials
}

// Fetch sends a request and returns when the response headers have arrived. Any error is an *Error.
//
// A redirect that the spec's network settings exclude is an error, and the guard checks every connection. After a
// redirect to another origin, the target's headers and credentials are no longer sent, even if a later redirect leads
// back.
func (p *Poster) Fetch(ctx context.Context, r Request) (*Response, error) {
	to, err := url.Parse(r.URL)
	if err != nil {
		return nil, p.newError(r.URL, err, false)
	}
	origin, err := url.Parse(p.target.URL)
	if err != nil {
		return nil, p.newError(p.target.URL, err, false)
	}
	trusted := true
	for hops := 0; ; hops++ {
		trusted = trusted && SameOrigin(to, origin)
		resp, err := p.fetchOnce(ctx, r, to, trusted)
		if err == nil && trusted && p.shouldRenewToken(resp.Status) {
			_ = resp.Body.Close()
			resp, err = p.fetchOnce(ctx, r, to, trusted)
			p.unauthorized.Store(err != nil || resp.Status == http.StatusUnauthorized)
		}
		if err != nil {
			return nil, err
		}
		next := resp.Header.Get("Location")
		if r.Method != http.MethodGet || r.Redirects == 0 || !isRedirect(resp.Status) || next == "" {
			return resp, nil
		}
		_ = resp.Body.Close()
		if hops == r.Redirects {
			return nil, p.newError(to.String(), fmt.Errorf("redirected more than %d times", r.Redirects), true)
		}
		if to, err = p.resolveRedirect(to, next); err != nil {
			return nil, p.newError(resp.URL.String(), fmt.Errorf("follow redirect: %w", err), true)
		}
	}
}

// shouldRenewToken records a status, and reports whether the request is to be repeated with a new token. A first 401
// usually means that the token has expired early, not that the credentials are wrong.
func (p *Poster) shouldRenewToken(status int) bool {
	refused := status == http.StatusUnauthorized
	return !p.unauthorized.Swap(refused) && refused && p.target.Auth.needsToken()
}

// fetchOnce sends r to the URL to, without following redirects. It adds the target's headers and credentials only if
// trusted is true.
func (p *Poster) fetchOnce(ctx context.Context, r Request, to *url.URL, trusted bool) (*Response, error) {
	header, more := http.Header{}, r.Header
	if trusted {
		var err error
		if more, err = p.buildHeader(ctx, r.Header); err == nil && r.FillHeader != nil {
			err = r.FillHeader(more, to.String())
		}
		if err != nil {
			return nil, p.newError(to.String(), err, false)
		}
	}
	maps.Copy(header, r.Default)
	maps.Copy(header, more)
	var resp *http.Response
	var last *exchange
	send := request{method: r.Method, url: to.String(), header: header, body: r.Body, mode: modeStream}
	if r.Finite {
		send.mode = modeFetch
	}
	try := func() (int, http.Header, error) {
		if resp != nil {
			last.discard(resp)
		}
		next, x, err := p.send(ctx, &send)
		if err != nil {
			return 0, nil, err
		}
		resp, last = next, x
		return resp.StatusCode, resp.Header, nil
	}
	var err error
	if trusted {
		err = p.withDigestAuth(&send, try)
	} else {
		_, _, err = try()
	}
	if err != nil {
		return nil, err
	}
	if trusted {
		p.Answered(ctx, header, resp.StatusCode)
	}
	if resp.StatusCode == http.StatusSwitchingProtocols {
		last.discard(resp)
		return nil, p.newError(to.String(), errors.New("unexpected response 101 Switching Protocols"), true)
	}
	return &Response{Status: resp.StatusCode, Header: resp.Header, Body: &cancelingBody{resp.Body, last}, URL: to, Bare: !trusted}, nil
}

// cancelingBody is a response body whose Close also cancels the request.
type cancelingBody struct {
	io.ReadCloser
	exchange *exchange
}

// Read implements io.Reader, and retires an HTTP/2 connection on which the caller has given up waiting.
func (b *cancelingBody) Read(to []byte) (int, error) {
	n, err := b.ReadCloser.Read(to)
	b.exchange.retireIfInterrupted(err)
	return n, err
}

// Close implements io.Closer. It does not wait for the rest of the body.
func (b *cancelingBody) Close() error {
	b.exchange.end()
	return b.ReadCloser.Close()
}

// isRedirect reports whether status is a redirect that clients follow. 300 and 304 are not.
func isRedirect(status int) bool {
	switch status {
	case http.StatusMovedPermanently, http.StatusFound, http.StatusSeeOther, http.StatusTemporaryRedirect, http.StatusPermanentRedirect:
		return true
	}
	return false
}

// resolveRedirect resolves a Location header against from, and checks the result against the spec's network settings.
func (p *Poster) resolveRedirect(from *url.URL, location string) (*url.URL, error) {
	to, err := from.Parse(location)
	if err != nil {
		return nil, errors.New("the Location is malformed")
	}
	to.Fragment, to.RawFragment = "", ""
	if from.Scheme == "https" && to.Scheme == "http" && !p.network.AllowHTTP {
		return nil, errors.New("the Location is not https; to allow unencrypted requests, set network.allow_http to true")
	}
	var specErr *resources.SpecError
	if err := p.network.CheckURL("the Location", to.String()); errors.As(err, &specErr) {
		return nil, fmt.Errorf("%s %s", specErr.Field, specErr.Problem)
	}
	return to, nil
}

// SameOrigin reports whether two URLs have the same scheme, host and port (RFC 6454).
func SameOrigin(a, b *url.URL) bool {
	return a.Scheme == b.Scheme && a.Hostname() == b.Hostname() && httpx.Port(a) == httpx.Port(b)
}
