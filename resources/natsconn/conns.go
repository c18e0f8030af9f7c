// Package natsconn keeps connections to other people's NATS servers on behalf of resources: one for each target, shared
// by all on a node that use it.
//
//	spec ──▶ Target ──Conns.Open──▶ Conn ──Get, JetStream──▶ client
//	                     │           ▲
//	                     ▼           │ one more user of the same
//	                    link: connects, and connects again ──▶ guard, TLS, credentials ──▶ server
//
// What is promised:
//
//   - Equal targets share a connection. It is made when the first opens it, and closed when the last has closed it.
//   - A connection that is lost or refused is made again without end, after pauses that grow and are left to chance in
//     part. Credentials and certificates are read anew each time: rotated ones count from the next connection on.
//   - Nothing is sent later than it was asked for: while there is no connection, there is none to be had. A resource
//     that was let go meanwhile would else speak through a buffer that outlives it.
//   - Every address is judged by the egress guard when it is dialled. Servers that a server tells of are not used: name
//     all in the spec.
//   - Errors hold no secret.
package natsconn

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/internal/pool"
	"github.com/drm-cluster/drm/resources"
)

// ErrClosed says that a Conn was closed.
var ErrClosed = errors.New("the connection was closed")

// Options say what the connections of a node share.
type Options struct {
	Guard *resources.Guard // nil: the strictest
	Name  string           // what connections are called in the servers' own lists, such as drm/1.2.0
	Log   *slog.Logger     // nil: none
}

// Conns are the connections of a node. They may be used concurrently.
type Conns struct {
	o Options

	links pool.Pool[Target, *link]
}

// New returns Conns without connections. It needs no closing: each Conn does.
func New(o Options) *Conns {
	if o.Guard == nil {
		o.Guard = &resources.Guard{}
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	return &Conns{o: o}
}

// Open returns a share in the connection to a target, which must have passed Check. It doesn't wait for the connection:
// Get does.
func (c *Conns) Open(t Target) *Conn {
	return &Conn{conns: c, share: c.links.Open(t, func() *link {
		ctx, cancel := context.WithCancel(context.Background())
		l := &link{Options: c.o, target: t, cancel: cancel, done: make(chan struct{})}
		l.current = linkState{err: errPending, superseded: make(chan struct{})}
		go l.run(ctx)
		return l
	})}
}

// Conn is a share in a connection. It may be used concurrently.
type Conn struct {
	conns  *Conns
	share  *pool.Share[Target, *link]
	closed sync.Once
}

// Get returns the connection, and waits for it until ctx ends; then its error says why there is none. What it returns
// is closed when it is lost: ask again then, and subscribe again. It is shared, so don't close it, and not to be used
// after Close.
func (c *Conn) Get(ctx context.Context) (*nats.Conn, error) {
	js, err := c.JetStream(ctx)
	if err != nil {
		return nil, err
	}
	return js.Conn(), nil
}

// JetStream does as Get, and returns the JetStream of the connection. There is one for all: each that publishes without
// waiting keeps a subscription and goroutines for as long as the connection lasts.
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

// Bind ends whatever is being published soon after ctx ends, until release is called. The client takes no context for
// publishing: it waits for a server that reads nothing, and so does everybody else who publishes. So Bind cuts the
// connection.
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

// OnRefused calls f with the subject whenever the server denies the connection a right, until stop is called. A
// forbidden request gets no other answer. f must not block.
func (c *Conn) OnRefused(f func(subject string, err error)) (stop func()) {
	return c.share.Value.refusals.add(f)
}

// Close gives up the share. The last of a target closes the connection, and returns when it is closed. Calls after the
// first do nothing.
func (c *Conn) Close() {
	c.closed.Do(func() {
		if c.conns.links.Close(c.share, func(l *link) { l.cancel() }) {
			<-c.share.Value.done
		}
	})
}

const (
	connectTimeout     = 5 * time.Second       // of one server, for each of: dialling, shaking hands
	writeTimeout       = 10 * time.Second      // of what the server doesn't take
	publishGracePeriod = 50 * time.Millisecond // how long publishing may go on after its context has ended
	// A server that is silent for this long, asked as often as this, is given up.
	pingInterval, maxPingsOut = 10 * time.Second, 2

	// There is no common bound on messages to JetStream that wait for an answer: a stream that doesn't answer would use
	// it up for all others. Each publisher has bounds of its own and waits for less than maxPublish, after which the
	// client forgets what was never answered.
	maxPending, asyncPublishTimeout = math.MaxInt, 15 * time.Minute
)

// inboxPrefix is where answers come to.
const inboxPrefix = "_INBOX."

// errPending is why there is no connection as long as nothing has gone wrong.
var errPending = errors.New("no answer yet")

// link keeps the connection to one target.
type link struct {
	Options
	target   Target
	refusals refusalListeners
	cancel   context.CancelFunc
	done     chan struct{} // closed when run has returned

	mu      sync.Mutex
	current linkState
}

// linkState is what a link has for its users.
type linkState struct {
	js         jetstream.JetStream // of the connection; nil: there is none
	netConn    net.Conn            // below it
	err        error               // why there is none
	superseded chan struct{}       // closed when another state has taken its place
}

func (l *link) snapshot() linkState {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.current
}

func (l *link) setState(next linkState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.current.superseded)
	next.superseded = make(chan struct{})
	l.current = next
}

// run connects until ctx ends. The client's own reconnecting is not used: it keeps what is published meanwhile and
// sends it later, reads neither certificates nor seeds again, and doesn't come back from all errors.
func (l *link) run(ctx context.Context) {
	defer close(l.done)
	defer func() { l.setState(linkState{err: ErrClosed}) }()
	backoff := resources.Backoff{Initial: 100 * time.Millisecond, Max: 30 * time.Second, StableAfter: 30 * time.Second}
	for {
		uptime, err := l.connectAndWait(ctx)
		if ctx.Err() != nil {
			return
		}
		l.setState(linkState{err: err})
		delay := backoff.Next(uptime)
		l.Log.Warn("no connection to NATS; trying again", "url", l.target.URL, "in", delay.Round(time.Millisecond), "err", err)
		if resources.Wait(ctx, delay) != nil {
			return
		}
	}
}

// connectAndWait connects, and keeps the connection until it is lost or ctx ends. It returns how long there was one, and why
// there is none.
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
		err = resources.Cause(ctx)
	}
	return time.Since(start), err
}

// connect makes a connection, which calls lost when it has ended, and returns what lies below it, too.
func (l *link) connect(ctx context.Context, lost nats.ConnHandler) (*nats.Conn, net.Conn, error) {
	o := nats.GetDefaultOptions()
	for server := range strings.SplitSeq(l.target.URL, ",") {
		o.Servers = append(o.Servers, resources.ASCIIURL(strings.TrimSpace(server)))
	}
	o.Name = l.Name
	o.AllowReconnect, o.IgnoreDiscoveredServers = false, true
	o.Timeout, o.FlusherTimeout = connectTimeout, writeTimeout
	o.PingInterval, o.MaxPingsOut = pingInterval, maxPingsOut
	o.ClosedCB = lost
	o.AsyncErrorCB = func(conn *nats.Conn, _ *nats.Subscription, err error) {
		l.Log.Warn("NATS complains", "url", l.target.URL, "err", err)
		if subject := l.refusals.notify(err); strings.HasPrefix(subject, inboxPrefix) {
			conn.Close() // the client subscribes to its inbox once, and without it hears no answer
		}
	}
	if err := l.target.Auth.apply(&o); err != nil {
		return nil, nil, err
	}
	config, err := l.target.TLS.Config("") // the client knows by itself which of the servers it talks to
	if err != nil {
		return nil, nil, err
	}
	o.TLSConfig, o.Secure = config, l.target.requiresTLS()
	d := &dialer{ctx: ctx, plain: l.Guard.Dialer()}
	o.SkipHostLookup, o.CustomDialer = true, d // the dialer looks names up itself, and the guard judges what it finds
	conn, err := o.Connect()
	d.release()
	switch {
	case err == nil:
		return conn, d.last, nil
	case errors.Is(err, nats.ErrNoServers) && d.err != nil:
		err = d.err // the client says no more of a connection that was refused
	}
	return nil, nil, addHint(err)
}

// dialer makes the connections for one attempt to reach any of the servers.
type dialer struct {
	ctx      context.Context // of the attempt: the client calls Dial without one
	plain    *net.Dialer
	err      error
	last     net.Conn // that it has made
	releases []func() bool
}

// Dial implements nats.CustomDialer. Until release, what it returns is closed when ctx ends.
func (d *dialer) Dial(network, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeoutCause(d.ctx, connectTimeout, fmt.Errorf("no connection to %s within %s", address, connectTimeout))
	defer cancel()
	conn, err := d.plain.DialContext(ctx, network, address)
	if err != nil {
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		d.err = err
		return nil, err
	}
	d.last = conn
	d.releases = append(d.releases, context.AfterFunc(d.ctx, func() { _ = conn.Close() }))
	return conn, nil
}

// release has connections outlive the attempt.
func (d *dialer) release() {
	for _, r := range d.releases {
		r()
	}
}

// addHint adds to an error what to look at.
func addHint(err error) error {
	switch {
	case err == nil:
		return errors.New("the server hung up")
	case errors.Is(err, nats.ErrAuthorization), errors.Is(err, nats.ErrAuthExpired), errors.Is(err, nats.ErrAuthRevoked),
		errors.Is(err, nats.ErrAccountAuthExpired):
		return fmt.Errorf("%w; see auth", err)
	case errors.Is(err, nats.ErrPermissionViolation):
		return fmt.Errorf("the user lacks a right that it needs: %w", err)
	case errors.Is(err, nats.ErrSecureConnWanted):
		return fmt.Errorf("%w; it speaks no TLS: see url", err)
	}
	return resources.ExplainTLS(err)
}

// refusalListeners are those who want to know which rights the server refuses a connection.
type refusalListeners struct {
	mu        sync.Mutex
	nextID    int
	listeners map[int]func(subject string, err error)
}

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

// notify passes on what the server complains of, if it is about a right, and returns the subject, which stands in quotes.
func (r *refusalListeners) notify(err error) (subject string) {
	_, after, quoted := strings.Cut(err.Error(), `"`)
	if !quoted || !errors.Is(err, nats.ErrPermissionViolation) {
		return ""
	}
	subject, _, _ = strings.Cut(after, `"`)
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, f := range r.listeners {
		f(subject, err)
	}
	return subject
}
