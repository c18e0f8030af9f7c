// Package httpclient makes the HTTP requests of the built-in kinds and sinks to external servers.
//
//	spec ──▶ Target ──Pools.Open──▶ Client.Post: secrets, auth, signature ──▶ net/http ──▶ guard, TLS, proxy ──▶ server
//	                                    │
//	                                    ▼
//	          BufferedResponse, or an Error that reports whether the server may have the request
//
// The package guarantees:
//
//   - Every request is an ordinary one, made by net/http, with a User-Agent. The package only observes how much of the
//     request was written (exchange.go).
//   - The server gets a complete request at most once. Post repeats a request only if the server certainly has not
//     processed it, or has asked for other credentials with a 401. Only Fetch repeats more; see Request.Finite.
//   - A BufferedResponse is Accepted only if the whole body was written.
//   - An Error without Sent means that the server has no complete request, or has refused it in one of those ways.
//     With Sent, the outcome is unknown.
//   - Post follows no redirects. Fetch follows those of a GET if the caller asks for it, under the same rules as the
//     URL of the spec, and passes no credentials to another origin. It never returns the login page to
//     which an ended session is redirected, if it can recognize that page (login_page.go).
//   - No byte of a body is written once the context's Err, which may read a clock, is not nil.
//   - Time and memory are bounded whatever the server does: by the context, maxResponseBody and maxHeader. The caller
//     bounds the body of a Response.
//   - Errors contain no secret and no query of a URL.
package httpclient

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/sample"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// The values of Target.Connection. They choose how HTTP/1.1 connections are used; HTTP/2 always reuses them.
const (
	Fresh          = "fresh"           // one connection for each request
	Reuse          = "reuse"           // keep-alive
	ExpectContinue = "expect_continue" // keep-alive, and the body waits for "100 Continue"
)

// The connection modes of Fetch.
const (
	modeFetch  = "fetch"  // for a Request that is Finite
	modeStream = "stream" // for one whose response may be a stream
)

const (
	// maxConns limits the concurrent requests to one host with the same settings, and firstConns does so until the host
	// has shown that it keeps up. Requests that hang come on top; see limit.Window.
	maxConns, firstConns = 256, 64
	// maxLogins limits the concurrent logins at one token endpoint. A node that dies loses the refresh tokens of these.
	maxLogins = 64
	// idleTimeout is how long an unused connection is kept, except by HTTPS polls. Servers keep theirs longer, so they
	// rarely close one just as it is reused.
	idleTimeout = time.Second
	// continueTimeout is how long a body waits for "100 Continue" before it is sent anyway.
	continueTimeout = time.Second
	// pingAfter is the silence after which the HTTP/2 connection of a poll or a stream is pinged, and closed if 15 s
	// bring no reply. Deliveries send no such pings, because closing would leave those of a stalled server in doubt.
	pingAfter = 20 * time.Second
	// maxHeader limits the headers of a response.
	maxHeader = 64 << 10
	// streamWindow is how much an HTTP/2 server may send of a stream that is not being read; Go's default is 4 MiB. It
	// allows 2.5 MiB/s at a round trip of 100 ms. The window of the connection stays at 1 GiB, so that blocked streams
	// stall the others only if 4,096 of them share a connection. Servers usually allow 100 to 250.
	streamWindow = 256 << 10
	// fetchWindow is that default, which the responses of polls have.
	fetchWindow = 4 << 20
)

// connSettings determines how connections are made. Clients with equal settings share a pool.
type connSettings struct {
	TLS            egress.TLS
	Network        egress.Network
	ConnectTimeout time.Duration // from the end of the DNS lookup to that of the TLS handshake; 0: until the context ends
	Forward        bool          // connections end at the proxy, which forwards their requests; otherwise a proxy is asked for tunnels
}

// Pools holds the connection pools of a node, one for each combination of TLS, network and timeout settings. It is
// safe for concurrent use.
type Pools struct {
	Tokens tokens.Registry // see ShareToken

	egressGuard *egress.Guard
	sample      *sample.Run
	logins      limit.Servers // the token endpoints
	queries     limit.Servers // the servers of Client.Query
	kept        keptConns

	mu    sync.Mutex
	pools map[poolKey]*pool
}

// poolKey identifies a connSettings value. Formatting hides secrets, so the proxy's password is compared separately.
type poolKey struct {
	settings      string
	proxyPassword specs.Secret
}

// pool holds the transports for one connSettings value. They are used without an http.Client, which would follow
// redirects.
type pool struct {
	*dialer
	fetches        *transport               // for modeFetch over HTTPS
	plainFetches   *transport               // for modeFetch over HTTP; see keptTimeout
	streams        *transport               // for modeStream
	calls          *transport               // for Query and logins
	reused         *transport               // for Reuse
	http2          *transport               // for Fresh and ExpectContinue, if the server chooses HTTP/2
	fresh          *transport               // for Fresh over HTTP/1.1
	expectContinue *transport               // for ExpectContinue over HTTP/1.1
	hosts          map[string]*hostLimiters // by host:port; guarded by Pools.mu
	tunnelDenied   sync.Map                 // the host:port to which the proxy has refused a tunnel
}

// NewPools returns Pools whose connections are checked by egressGuard. If run is not nil, it gets all requests,
// and none is sent. Call Close after use.
func NewPools(egressGuard *egress.Guard, run *sample.Run) *Pools {
	maxKept := min(footprint.MaxIdleConns(), cmp.Or(egressGuard.Descriptors, math.MaxInt)/4)
	return &Pools{
		egressGuard: egressGuard, sample: run, logins: limit.Servers{MaxSize: maxLogins}, queries: limit.Servers{MaxSize: maxConns},
		kept: keptConns{maxGrowth: maxKept, checkInterval: keptTimeout, owners: map[*socket]*http.Transport{}}, pools: map[poolKey]*pool{},
	}
}

// CloseKept closes the idle connections of polls. It implements egress.Guard.FreeDescriptors.
func (ps *Pools) CloseKept() { ps.kept.closeIdle() }

// Close closes the idle connections.
func (ps *Pools) Close() {
	ps.CloseKept()
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for _, p := range ps.pools {
		for _, t := range []*transport{p.plainFetches, p.streams, p.calls, p.reused, p.http2, p.fresh, p.expectContinue} {
			t.CloseIdleConnections()
		}
	}
}

// ensurePool returns the pool for the settings. Pools are never removed; an idle one takes a few KiB.
func (ps *Pools) ensurePool(s connSettings) *pool {
	key := poolKey{fmt.Sprintf("%+v", s), s.Network.ProxyPassword}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if p := ps.pools[key]; p != nil {
		return p
	}
	d := &dialer{connSettings: s, egressGuard: ps.egressGuard}
	p := &pool{
		dialer:       d,
		fetches:      newTransport(d, func(t *http.Transport) { ps.kept.configure(t, s.Network.Proxy != "") }),
		plainFetches: newTransport(d, func(*http.Transport) {}),
		streams: newTransport(d, func(t *http.Transport) {
			t.ReadBufferSize, t.WriteBufferSize = 2<<10, 1<<10 // each idle stream keeps them
			t.HTTP2 = &http.HTTP2Config{SendPingTimeout: pingAfter, MaxReceiveBufferPerStream: streamWindow}
		}),
		calls:  newTransport(d, func(*http.Transport) {}),
		reused: newTransport(d, func(*http.Transport) {}),
		http2:  newTransport(d, func(t *http.Transport) { t.DialTLSContext = d.dialHTTP2 }),
		fresh: newTransport(d, func(t *http.Transport) {
			t.DialTLSContext, t.DisableKeepAlives = takeHandoff, true
			t.ReadBufferSize, t.WriteBufferSize = 1<<10, 1<<10 // allocated for each request, and used only for headers
		}),
		expectContinue: newTransport(d, func(t *http.Transport) {
			t.DialTLSContext, t.ExpectContinueTimeout = takeHandoff, continueTimeout
		}),
		hosts: map[string]*hostLimiters{},
	}
	ps.pools[key] = p
	return p
}

// ensureLimiters returns the limiters of concurrent requests to a host.
func (ps *Pools) ensureLimiters(p *pool, host string) *hostLimiters {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if p.hosts[host] == nil {
		p.hosts[host] = newHostLimiters()
	}
	return p.hosts[host]
}

// roundTrip passes a request to the transport for a connection mode; the empty mode is for Query and logins.
//
// Only the TLS handshake shows whether a server speaks HTTP/2, where "Connection: close" would end a shared connection
// and nginx never answers Expect. So the transports for HTTP/1.1 make no TLS connections themselves. If they have no
// idle one, the HTTP/2 transport is tried, which hands its new connection off unused if the server chooses HTTP/1.1.
func (p *pool) roundTrip(mode string, req *http.Request) (*http.Response, error) {
	http1, req1 := p.fresh, req
	switch mode {
	case "":
		return p.calls.RoundTrip(req)
	case modeFetch:
		if req.URL.Scheme != "https" {
			return p.plainFetches.RoundTrip(req)
		}
		return p.fetches.RoundTrip(req)
	case modeStream:
		return p.streams.RoundTrip(req)
	case Reuse:
		return p.reused.RoundTrip(req)
	case ExpectContinue:
		if http1 = p.expectContinue; req.ContentLength > 0 {
			req1 = req.Clone(req.Context())
			req1.Header.Set("Expect", "100-continue")
		}
	}
	if resp, err := http1.RoundTrip(req1); !errors.Is(err, errNoHandoff) {
		return resp, err
	}
	if resp, err := p.http2.RoundTrip(req); !errors.Is(err, errHTTP1) {
		return resp, err
	}
	return http1.RoundTrip(req1)
}

// dialer makes the connections of one pool.
type dialer struct {
	connSettings
	egressGuard *egress.Guard
	http1Only   sync.Map // the host:port of the servers that have required HTTP/1.1
}

func (d *dialer) dialPlain(ctx context.Context, _, addr string) (net.Conn, error) {
	return d.dial(ctx, addr, false)
}

func (d *dialer) dialTLS(ctx context.Context, _, addr string) (net.Conn, error) {
	return d.dial(ctx, addr, true)
}

var (
	errHTTP1     = errors.New("the server does not speak HTTP/2") // the connection waits in exchange.handoff
	errNoHandoff = errors.New("there is no connection")
)

// dialHTTP2 returns only HTTP/2 connections. It hands any other to the request that caused the dial.
func (d *dialer) dialHTTP2(ctx context.Context, _, addr string) (net.Conn, error) {
	conn, err := d.dial(ctx, addr, true)
	if _, http1 := conn.(*http1Conn); !http1 {
		return conn, err
	}
	x := exchangeOf(ctx)
	if unused := x.handoff.Swap(&conn); unused != nil {
		_ = (*unused).Close()
	}
	context.AfterFunc(x.active, func() {
		if unused := x.handoff.Swap(nil); unused != nil {
			_ = (*unused).Close()
		}
	})
	return nil, errHTTP1
}

// takeHandoff returns the connection that dialHTTP2 made for the request.
func takeHandoff(ctx context.Context, _, _ string) (net.Conn, error) {
	if conn := exchangeOf(ctx).handoff.Swap(nil); conn != nil {
		return *conn, nil
	}
	return nil, errNoHandoff
}

// dial returns a *tls.Conn if the server chooses HTTP/2, and otherwise an *http1Conn.
func (d *dialer) dial(ctx context.Context, addr string, secure bool) (net.Conn, error) {
	x := exchangeOf(ctx)
	if x.snapshot().resend {
		return nil, errResend
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(x.active, func() { // net/http lets a dial outlive its request
		if !x.snapshot().connected {
			cancel(nil)
		}
	})()
	if secure && x.mode == modeStream { // other requests belong to work that has begun, and don't queue behind starts
		_ = limit.FindProcessor(ctx).Admit(ctx) // the dial reports the end of ctx
	}
	if d.ConnectTimeout > 0 {
		timeout := limit.WithConnectTimeout(ctx, d.ConnectTimeout, connectTimeoutError(d.ConnectTimeout))
		defer timeout.Cancel()
		ctx = timeout
	}
	return egress.Redial(func() (net.Conn, error) { return d.connect(ctx, addr, secure) })
}

// connect opens one connection for dial.
func (d *dialer) connect(ctx context.Context, addr string, secure bool) (net.Conn, error) {
	network := "tcp"
	if d.Forward {
		network = httpx.NoTunnel
	}
	raw, err := d.egressGuard.Connect(ctx, d.Network, network, addr)
	if err != nil {
		return nil, fence.PreferCauseIfEnded(ctx, err)
	}
	s := &socket{Conn: raw}
	if !secure {
		return &http1Conn{Conn: s, socket: s}, nil
	}
	var conn *tls.Conn
	limit.FindProcessor(ctx).Handshake(ctx, raw, func(yielding net.Conn) {
		s.Conn = yielding
		conn, err = d.startTLS(ctx, s, addr)
	})
	switch {
	case err != nil:
		_ = s.Close()
		return nil, fence.PreferCauseIfEnded(ctx, err)
	case conn.ConnectionState().NegotiatedProtocol == "h2":
		return conn, nil
	}
	return &http1Conn{Conn: conn, socket: s}, nil
}

// connectTimeoutError is the error for an expired connect_timeout of the given length.
type connectTimeoutError time.Duration

func (e connectTimeoutError) Error() string {
	return fmt.Sprintf("no connection within %s (connect_timeout)", time.Duration(e))
}

// startTLS makes the TLS handshake, and resumes an earlier session if it can.
func (d *dialer) startTLS(ctx context.Context, raw net.Conn, addr string) (*tls.Conn, error) {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, fmt.Errorf("read address: %w", err)
	}
	h, err := d.TLS.NewHandshake(d.Network, host, addr, d.listProtocols(exchangeOf(ctx).url)...)
	if err != nil {
		return nil, err
	}
	// Like curl, put up to 16 KiB into one record. OpenSSL fails if another arrives after it has begun to renegotiate.
	h.Config.DynamicRecordSizingDisabled = true
	conn, err := h.Run(ctx, raw)
	if conn.ConnectionState().NegotiatedProtocol == "h2" {
		h.Config.Renegotiation = tls.RenegotiateNever // a certificate alert would count as the refusal of every open request
	}
	return conn, err
}

// socket is the TCP connection below TLS and HTTP.
type socket struct {
	net.Conn
	broken atomic.Bool   // a write has failed
	linger atomic.Bool   // the server is about to close the connection
	reads  atomic.Uint64 // the number of reads that have returned
	kept   *keptConns    // that counts the connection, or nil

	dnsCheck *time.Timer // see keptConns.followDNS; guarded by keptConns.mu
}

// NetConn returns the wrapped connection.
func (s *socket) NetConn() net.Conn { return s.Conn }

// Read implements io.Reader, and counts the reads.
func (s *socket) Read(b []byte) (int, error) {
	defer s.reads.Add(1)
	return s.Conn.Read(b)
}

// Write implements io.Writer, and leaves it to the reader to report a broken connection. After a failed write, net/http
// would drop a response or a GOAWAY that has arrived unread, and with it the outcome of the request.
func (s *socket) Write(b []byte) (int, error) {
	if !s.broken.Load() {
		_, err := s.Conn.Write(b)
		s.broken.Store(err != nil)
	}
	return len(b), nil
}

// Close implements io.Closer. With linger set, it lets the server close first: the side that closes first holds its
// port for a minute (TIME_WAIT), and Linux has 28,000 ports for connections to one server.
func (s *socket) Close() error {
	if s.kept != nil {
		defer s.kept.remove(s)
	}
	if !s.linger.Load() {
		return s.Conn.Close()
	}
	go func() {
		_ = s.SetReadDeadline(time.Now().Add(maxLinger))
		_, _ = io.CopyN(io.Discard, s.Conn, maxResponseBody)
		_ = s.Conn.Close()
	}()
	return nil
}
