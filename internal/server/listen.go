package server

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync/atomic"
)

// Listen returns a listener that speaks TLS, if the port is to.
//
// Nodes of an older version know nothing of TLS, and pass messages on in plain HTTP while a cluster is rolled. So the
// first byte of a connection decides how it goes on, and for what comes unsecured nobody but they are admitted.
func (a *Access) Listen(ln net.Listener) net.Listener {
	if !a.Secure() {
		return ln
	}
	config := &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return refresh(a.certs, a.Log), nil }}
	return &eitherListener{ln, config}
}

type eitherListener struct {
	net.Listener
	config *tls.Config
}

// Accept implements net.Listener.
func (l *eitherListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &eitherConn{Conn: conn, config: l.config}, nil
}

// eitherConn is a connection on which the other side begins, by TLS or without.
type eitherConn struct {
	net.Conn
	config *tls.Config
	begun  bool // by whoever reads; that is one at a time
	secure atomic.Pointer[tls.Conn]
}

// clientHello is the first byte of a connection by TLS: the type of the record that holds the handshake.
const clientHello = 0x16

// Read implements net.Conn.
func (c *eitherConn) Read(b []byte) (int, error) {
	if !c.begun && len(b) > 0 {
		first := make([]byte, 1)
		if _, err := c.Conn.Read(first); err != nil {
			return 0, err
		}
		c.begun = true
		if first[0] != clientHello {
			b[0] = first[0]
			return 1, nil
		}
		c.secure.Store(tls.Server(&replayed{c.Conn, first}, c.config))
	}
	if secure := c.secure.Load(); secure != nil {
		return secure.Read(b)
	}
	return c.Conn.Read(b)
}

// Write implements net.Conn.
func (c *eitherConn) Write(b []byte) (int, error) {
	if secure := c.secure.Load(); secure != nil {
		return secure.Write(b)
	}
	return c.Conn.Write(b)
}

// Close implements net.Conn.
func (c *eitherConn) Close() error {
	if secure := c.secure.Load(); secure != nil {
		return secure.Close()
	}
	return c.Conn.Close()
}

// replayed is a connection of which something was read already.
type replayed struct {
	net.Conn
	read []byte
}

// Read implements net.Conn.
func (r *replayed) Read(b []byte) (int, error) {
	if len(r.read) > 0 {
		n := copy(b, r.read)
		r.read = r.read[n:]
		return n, nil
	}
	return r.Conn.Read(b)
}

type connKey struct{}

// withConn has requests know the connection that they came on.
func withConn(ctx context.Context, conn net.Conn) context.Context {
	if either, ok := conn.(*eitherConn); ok {
		return context.WithValue(ctx, connKey{}, either)
	}
	return ctx
}

// withTLS returns the request with what TLS says of its connection, which http.Server knows only of its own.
func withTLS(r *http.Request) *http.Request {
	either, ok := r.Context().Value(connKey{}).(*eitherConn)
	if !ok {
		return r
	}
	if secure := either.secure.Load(); secure != nil {
		state := secure.ConnectionState()
		r.TLS = &state
	}
	return r
}
