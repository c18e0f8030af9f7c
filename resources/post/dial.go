package post

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/resources"
)

// maxSessions limits the servers for which a pool keeps a TLS session.
const maxSessions = 1024

// dialer makes the connections of one pool.
type dialer struct {
	settings
	guard *resources.Guard

	mu       sync.Mutex
	sessions tls.ClientSessionCache
	identity string // the client certificate with which the sessions were made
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
	if d.ConnectTimeout > 0 {
		defer time.AfterFunc(d.ConnectTimeout, func() {
			cancel(fmt.Errorf("no connection within %s (connect_timeout)", d.ConnectTimeout))
		}).Stop()
	}
	raw, err := d.guard.Connect(ctx, d.Network, "tcp", addr)
	if err != nil {
		return nil, preferCause(ctx, err)
	}
	s := &socket{Conn: raw}
	if !secure {
		return &http1Conn{Conn: s, socket: s}, nil
	}
	conn, err := d.startTLS(ctx, s, addr)
	switch {
	case err != nil:
		_ = s.Close()
		return nil, preferCause(ctx, err)
	case conn.ConnectionState().NegotiatedProtocol == "h2":
		return conn, nil
	}
	return &http1Conn{Conn: conn, socket: s}, nil
}

// startTLS makes the TLS handshake, and resumes an earlier session if it can.
func (d *dialer) startTLS(ctx context.Context, raw net.Conn, addr string) (*tls.Conn, error) {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, fmt.Errorf("read address: %w", err)
	}
	shared, err := d.TLS.Config(host, "h2", "http/1.1")
	if err != nil {
		return nil, err
	}
	config := shared.Clone()
	config.ClientSessionCache = d.findSessions(config)
	conn := tls.Client(raw, config)
	return conn, conn.HandshakeContext(ctx)
}

// findSessions returns the session cache. It starts a new one when the client certificate was rotated, because a
// resumed session keeps its certificate.
func (d *dialer) findSessions(config *tls.Config) tls.ClientSessionCache {
	identity := ""
	if len(config.Certificates) > 0 {
		identity = string(config.Certificates[0].Certificate[0])
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.sessions == nil || d.identity != identity {
		d.sessions, d.identity = tls.NewLRUClientSessionCache(maxSessions), identity
	}
	return d.sessions
}

// preferCause returns the cause of an ended context in place of err, which then says only "canceled".
func preferCause(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return resources.Cause(ctx)
	}
	return err
}

// socket is the TCP connection below TLS and HTTP.
type socket struct {
	net.Conn
	broken atomic.Bool // a write has failed
	linger atomic.Bool // the server is about to close the connection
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
	if !s.linger.Load() {
		return s.Conn.Close()
	}
	go func() {
		_ = s.SetReadDeadline(time.Now().Add(maxLinger))
		_, _ = io.CopyN(io.Discard, s.Conn, maxAnswer)
		_ = s.Conn.Close()
	}()
	return nil
}
