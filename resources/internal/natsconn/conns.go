// Package natsconn maintains connections to external NATS servers, for the built-in kinds and sinks.
//
// A node has one connection for each target, shared by all resources that use it.
//
//	spec ──▶ Target ──Conns.Open──▶ Conn ──Get, JetStream──▶ client
//	                     │           ▲
//	                     ▼           │ one reference for each user
//	                    link: connects and reconnects ──▶ guard, TLS, credentials ──▶ server
//
// Guarantees:
//
//   - Equal targets share a connection. The first Open creates it, and the last Close closes it.
//   - A lost or refused connection is retried forever, with growing, jittered backoff. Credentials and certificates are
//     read for each attempt, so rotated ones apply from the next connection.
//   - Nothing is buffered for later: while the connection is down, no client is available. Otherwise a resource that
//     was released meanwhile could still publish through the buffer.
//   - The egress guard checks every address when it is dialed. Servers advertised by the cluster are not used, so the
//     spec must list them all.
//   - A server can't make the client hold more than one line and one message of a limited size (socket.go).
//   - Errors contain no secrets.
package natsconn

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/specs/secrets"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/pacing"
	"github.com/drm-cluster/drm/resources/internal/pool"
)

// ErrClosed is returned when a Conn is used after its connection was closed.
var ErrClosed = errors.New("the connection was closed")

// Conns is the pool of a node's NATS connections. It is safe for concurrent use.
type Conns struct {
	guard *egress.Guard
	name  string
	log   *slog.Logger
	links pool.Pool[Target, *link]
}

// New returns an empty pool, whose connections servers show under name. The pool needs no closing, but each Conn does.
func New(guard *egress.Guard, name string, log *slog.Logger) *Conns {
	return &Conns{guard: guard, name: name, log: log}
}

// Open returns a reference to the shared connection for t, which must have passed Check. It connects in the background;
// Get waits for the connection.
func (c *Conns) Open(t Target) *Conn {
	return &Conn{conns: c, share: c.links.Open(t, func() *link {
		ctx, cancel := context.WithCancel(context.Background())
		l := &link{Conns: c, target: t, cancel: cancel, done: make(chan struct{})}
		l.current = linkState{err: errPending, superseded: make(chan struct{})}
		go l.run(ctx)
		return l
	})}
}

// Conn is a reference to a shared connection. It is safe for concurrent use.
type Conn struct {
	conns  *Conns
	share  *pool.Share[Target, *link]
	closed sync.Once
}

// Get waits for the connection and returns it. If ctx ends first, the error explains why there is no connection. The
// returned client is closed when the connection is lost; call Get and subscribe again then. The client is shared: do
// not close it, and do not use it after Close.
func (c *Conn) Get(ctx context.Context) (*nats.Conn, error) {
	js, err := c.JetStream(ctx)
	if err != nil {
		return nil, err
	}
	return js.Conn(), nil
}

// JetStream is like Get, but returns the connection's JetStream client. All users share one, because each client that
// publishes asynchronously keeps a subscription and goroutines for the life of the connection.
func (c *Conn) JetStream(ctx context.Context) (jetstream.JetStream, error) {
	for {
		state := c.share.Value.snapshot()
		switch {
		case state.js != nil && !state.js.Conn().IsClosed():
			return state.js, nil
		case errors.Is(state.err, ErrClosed):
			return nil, state.err
		}
		select {
		case <-state.superseded:
		case <-ctx.Done():
			return nil, fmt.Errorf("connect to %s: %w", c.share.Value.target.URL, state.err)
		}
	}
}

// Bind interrupts publishing shortly after ctx ends, unless release is called first. It does so by closing the
// connection: the client's publish takes no context, and a server that stops reading would block all publishers.
func (c *Conn) Bind(ctx context.Context) (release func()) {
	done := make(chan struct{})
	unbind := context.AfterFunc(ctx, func() {
		select {
		case <-done:
		case <-time.After(publishGracePeriod):
			if state := c.share.Value.snapshot(); state.netConn != nil {
				_ = state.netConn.Close()
			}
		}
	})
	return func() {
		unbind()
		close(done)
	}
}

// OnRefused calls f with the subject of each permission violation on the connection, until stop is called. A forbidden
// request gets no other response. f must not block.
func (c *Conn) OnRefused(f func(subject string, err error)) (stop func()) {
	return c.share.Value.refusals.add(f)
}

// Close releases the reference. Releasing the last one closes the connection and waits for that. Further calls do
// nothing.
func (c *Conn) Close() {
	c.closed.Do(func() {
		if c.conns.links.Close(c.share, func(l *link) { l.cancel() }) {
			<-c.share.Value.done
		}
	})
}

const (
	writeTimeout       = 10 * time.Second      // for a write that the server does not read
	publishGracePeriod = 50 * time.Millisecond // how long publishing may continue after its context has ended
	// The connection is closed after maxPingsOut unanswered pings, sent pingInterval apart.
	pingInterval, maxPingsOut = 10 * time.Second, 2

	// Unacknowledged JetStream messages have no shared limit, because one unresponsive stream would exhaust it for all
	// others. Each publisher has its own limits and waits less than asyncPublishTimeout, after which the client
	// discards unacknowledged messages.
	maxPending, asyncPublishTimeout = math.MaxInt, 15 * time.Minute
)

// inboxPrefix is the prefix of reply subjects.
const inboxPrefix = "_INBOX."

// errPending is the reason for a missing connection before the first attempt has failed.
var errPending = errors.New("no response yet")

// link maintains the connection to one target.
type link struct {
	*Conns
	target   Target
	refusals refusalListeners
	secrets  secrets.Set // those that were sent
	cancel   context.CancelFunc
	done     chan struct{} // closed when run has returned

	mu      sync.Mutex
	current linkState
}

// linkState is an immutable snapshot of a link's connection.
type linkState struct {
	js         jetstream.JetStream // nil while disconnected
	netConn    net.Conn            // the socket underneath js
	err        error               // the reason while disconnected
	superseded chan struct{}       // closed when a newer state replaces this one
}

func (l *link) snapshot() linkState {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.current
}

// setState replaces the current state and wakes the goroutines that wait for a change.
func (l *link) setState(next linkState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.current.superseded)
	next.superseded = make(chan struct{})
	l.current = next
}

// run connects and reconnects until ctx ends. The client's own reconnect logic is not used, because it buffers messages
// and sends them later, does not reread certificates or seeds, and does not recover from all errors.
func (l *link) run(ctx context.Context) {
	defer close(l.done)
	defer func() { l.setState(linkState{err: ErrClosed}) }()
	backoff := pacing.Backoff{Initial: 100 * time.Millisecond, Max: 30 * time.Second, StableAfter: 30 * time.Second}
	for {
		uptime, err := l.connectAndWait(ctx)
		if ctx.Err() != nil {
			return
		}
		err = l.secrets.HideError(err)
		l.setState(linkState{err: err})
		delay := backoff.Next(uptime)
		l.log.Warn("no connection to NATS; trying again", "url", l.target.URL, "in", delay.Round(time.Millisecond), "err", err)
		if fence.Wait(ctx, delay) != nil {
			return
		}
	}
}

// connectAndWait connects and blocks until the connection is lost or ctx ends. It returns how long the connection was
// up, and why it failed or ended.
func (l *link) connectAndWait(ctx context.Context) (time.Duration, error) {
	lost := make(chan struct{})
	conn, netConn, err := l.connect(ctx, func(*nats.Conn) { close(lost) })
	if err != nil {
		return 0, err
	}
	js, err := jetstream.New(conn, jetstream.WithPublishAsyncMaxPending(maxPending), jetstream.WithPublishAsyncTimeout(asyncPublishTimeout))
	if err != nil {
		conn.Close()
		return 0, err
	}
	start := time.Now()
	l.setState(linkState{js: js, netConn: netConn})
	select {
	case <-lost:
		err = addHint(conn.LastError())
	case <-ctx.Done():
		conn.Close()
		<-lost
		err = fence.Cause(ctx)
	}
	return time.Since(start), err
}

// connect opens a connection and returns it with its underlying socket. lost is called when the connection ends.
func (l *link) connect(ctx context.Context, lost nats.ConnHandler) (*nats.Conn, net.Conn, error) {
	o := nats.GetDefaultOptions()
	for server := range strings.SplitSeq(l.target.URL, ",") {
		o.Servers = append(o.Servers, httpx.ASCIIURL(strings.TrimSpace(server)))
	}
	o.Name = l.name
	o.AllowReconnect, o.IgnoreDiscoveredServers = false, true
	o.Timeout, o.FlusherTimeout = timeouts.NATSConnect.Duration(), writeTimeout
	o.PingInterval, o.MaxPingsOut = pingInterval, maxPingsOut
	o.ClosedCB = lost
	o.AsyncErrorCB = l.handleError
	if err := l.target.Auth.apply(&o, &l.secrets); err != nil {
		return nil, nil, err
	}
	handshake, err := l.target.TLS.NewHandshake(egress.Network{}, "", l.target.URL) // the dialer sets the name of each server
	if err != nil {
		return nil, nil, err
	}
	o.Secure = l.target.requiresTLS() // the client then refuses a server without TLS
	d := &dialer{ctx: ctx, guard: l.guard, tls: handshake.Config, requiresTLS: o.Secure}
	// the dialer resolves names, so that the guard checks the resulting addresses
	o.SkipHostLookup, o.CustomDialer = true, d
	conn, err := o.Connect()
	d.release()
	switch err = handshake.Finish(err); {
	case err == nil:
		return conn, d.last.tcp, nil
	case errors.Is(err, nats.ErrNoServers) && d.err != nil:
		err = d.err // the client's error omits why dialing failed
	}
	return nil, nil, addHint(err)
}

// handleError logs an error of the server, and passes a permission violation to the listeners. It closes a connection
// whose inbox is refused: the client subscribes to that only once, and gets no replies without it.
func (l *link) handleError(conn *nats.Conn, _ *nats.Subscription, err error) {
	l.log.Warn("NATS reported an error", "url", l.target.URL, "err", l.secrets.HideError(err))
	if !errors.Is(err, nats.ErrPermissionViolation) {
		return
	}
	subject := findSubject(err)
	if strings.HasPrefix(subject, inboxPrefix) {
		// A listener that retries at once must not get this connection again, or it would report the close as the cause.
		l.setState(linkState{netConn: l.snapshot().netConn, err: l.secrets.HideError(addHint(err))})
		defer conn.Close()
	}
	l.refusals.notify(subject, err)
}

// findSubject returns the subject that a permission violation names in Go's quotes, or "".
func findSubject(violation error) string {
	_, after, _ := strings.Cut(violation.Error(), `"`)
	quoted, _ := strconv.QuotedPrefix(`"` + after)
	subject, _ := strconv.Unquote(quoted)
	return subject
}

// dialer opens the sockets for one connection attempt, which may try several servers.
type dialer struct {
	ctx      context.Context // the attempt's context; the client calls Dial without one
	guard    *egress.Guard
	err      error
	last     *socket
	releases []func() bool

	tls         *tls.Config // without a server name
	requiresTLS bool
}

// SkipTLSHandshake tells the client that the sockets do TLS themselves.
func (d *dialer) SkipTLSHandshake() bool { return true }

// Dial implements nats.CustomDialer. Until release is called, the returned socket is closed when d.ctx ends.
func (d *dialer) Dial(network, address string) (net.Conn, error) {
	timeout := timeouts.NATSConnect.Duration()
	ctx := limit.WithConnectTimeout(d.ctx, timeout, fmt.Errorf("no connection to %s within %s", address, timeout))
	defer ctx.Cancel()
	conn, err := d.guard.Connect(ctx, egress.Network{}, network, address)
	if err != nil {
		d.err = fence.PreferCauseIfEnded(ctx, err)
		return nil, d.err
	}
	d.releases = append(d.releases, context.AfterFunc(d.ctx, func() { _ = conn.Close() }))
	config := d.tls.Clone()
	if config.ServerName == "" {
		config.ServerName, _, _ = net.SplitHostPort(address)
	}
	d.last = &socket{Conn: conn, tcp: conn, tls: config, requiresTLS: d.requiresTLS}
	return d.last, nil
}

// release detaches the sockets from the attempt's context.
func (d *dialer) release() {
	for _, r := range d.releases {
		r()
	}
}

// addHint adds a hint on what to check to a connection error. A nil err means that the server closed the connection.
func addHint(err error) error {
	switch {
	case err == nil:
		return errors.New("the server closed the connection")
	case errors.Is(err, nats.ErrAuthorization), errors.Is(err, nats.ErrAuthExpired), errors.Is(err, nats.ErrAuthRevoked),
		errors.Is(err, nats.ErrAccountAuthExpired):
		return fmt.Errorf("%w; see auth", err)
	case errors.Is(err, nats.ErrPermissionViolation):
		return fmt.Errorf("the user lacks a required permission: %w", err)
	case errors.Is(err, nats.ErrSecureConnWanted):
		return fmt.Errorf("%w; the server does not support TLS: see url", nats.ErrSecureConnWanted) // err names the client's options
	}
	return egress.ExplainTLS(err)
}

// refusalListeners holds the callbacks for a connection's permission violations.
type refusalListeners struct {
	mu        sync.Mutex
	nextID    int
	listeners map[int]func(subject string, err error)
}

// add registers f and returns a function that unregisters it.
func (r *refusalListeners) add(f func(string, error)) (remove func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.listeners == nil {
		r.listeners = map[int]func(string, error){}
	}
	n := r.nextID
	r.nextID++
	r.listeners[n] = f
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.listeners, n)
	}
}

// notify calls the listeners for a permission violation.
func (r *refusalListeners) notify(subject string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, f := range r.listeners {
		f(subject, err)
	}
}
