//go:build linux

package recorder

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/netip"
	"sync/atomic"

	"github.com/drm-cluster/drm/internal/tcp"
)

// link is a TCP connection that counts what it received and can say whether the other side has closed it.
type link struct {
	*net.TCPConn
	received atomic.Int64
}

// Read implements net.Conn.
func (l *link) Read(b []byte) (int, error) {
	n, err := l.TCPConn.Read(b)
	l.received.Add(int64(n))
	return n, err
}

// alive tells whether both sides still have the connection open.
func (l *link) alive() bool { return tcp.Established(l.TCPConn) }

// client is the other side's address.
func (l *link) client() netip.AddrPort { return l.RemoteAddr().(*net.TCPAddr).AddrPort() }

// listener makes links of what it accepts.
type listener struct{ *net.TCPListener }

// Accept implements net.Listener.
func (l listener) Accept() (net.Conn, error) {
	conn, err := l.AcceptTCP()
	if err != nil {
		return nil, fmt.Errorf("accept connection: %w", err)
	}
	return &link{TCPConn: conn}, nil
}

type linkKey struct{}

// withLink lets a handler find the link that a request came on.
func withLink(ctx context.Context, conn net.Conn) context.Context {
	if secured, ok := conn.(*tls.Conn); ok {
		conn = secured.NetConn()
	}
	return context.WithValue(ctx, linkKey{}, conn)
}
