// Package descriptors divides a process's limit of open files between resources, HTTP requests and etcd. If resources
// used all descriptors, the node could neither reconnect to etcd nor serve its port, and would lose all its claims.
package descriptors

import (
	"net"
	"syscall"
)

// maxReserved is the maximum number of descriptors that resources may not use.
const maxReserved = 128

// Shares has the number of open files up to which resources and HTTP requests may open another. Resources reach their
// share first, then requests; the remaining descriptors up to Limit are for etcd. 0 means no limit.
type Shares struct{ Limit, Resources, Requests int }

// Read returns the shares of this process's limit.
func Read() (Shares, error) {
	limit, err := readLimit()
	return divideLimit(limit), err
}

// divideLimit reserves a quarter of limit, up to maxReserved, and lets HTTP requests use half of the reserve.
func divideLimit(limit int) Shares {
	reserved := min(limit/4, maxReserved)
	return Shares{Limit: limit, Resources: limit - reserved, Requests: limit - reserved/2}
}

// Listener wraps l so that it closes new connections while only the descriptors reserved for etcd are free.
func (s Shares) Listener(l net.Listener) net.Listener { return limitedListener{l, s.Requests} }

type limitedListener struct {
	net.Listener
	maxOpen int // the limit on open descriptors; 0 means none
}

// Accept returns the next connection that fits within the limit, and closes those that don't.
func (l limitedListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil || l.maxOpen == 0 || descriptorNumber(conn) < l.maxOpen {
			return conn, err
		}
		conn.Close()
	}
}

// descriptorNumber returns the file descriptor of a connection. The kernel assigns the lowest free number, so at least
// that many descriptors were open.
func descriptorNumber(conn net.Conn) (fd int) {
	if c, ok := conn.(syscall.Conn); ok {
		if raw, err := c.SyscallConn(); err == nil {
			_ = raw.Control(func(n uintptr) { fd = int(n) }) // a closed connection has no descriptor
		}
	}
	return fd
}
