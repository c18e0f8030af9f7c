// Package tcp asks the kernel about a connection. That shows its end to a reader who has not yet read up to it.
package tcp

import "net"

// NewProbe returns a function that reports whether both sides still have conn open, regardless of unread data. conn is a
// TCP connection, or wraps one and has the method NetConn, as a tls.Conn does. Any other connection counts as open. The
// function keeps no wrapper alive, and doesn't block.
func NewProbe(conn net.Conn) (isOpen func() bool) {
	switch c := conn.(type) {
	case *net.TCPConn:
		return func() bool { return IsEstablished(c) }
	case interface{ NetConn() net.Conn }:
		return NewProbe(c.NetConn())
	}
	return func() bool { return true }
}
