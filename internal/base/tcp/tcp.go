// Package tcp asks the kernel about a connection. That shows its end to a reader who has not yet read up to it, and the
// memory that its unread data may take.
package tcp

import "net"

// Unwrap returns the TCP connection that conn is or wraps, or nil. A wrapper has the method NetConn, as a tls.Conn does.
func Unwrap(conn net.Conn) *net.TCPConn {
	if wrapper, ok := conn.(interface{ NetConn() net.Conn }); ok {
		return Unwrap(wrapper.NetConn())
	}
	c, _ := conn.(*net.TCPConn)
	return c
}
