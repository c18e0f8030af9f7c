// Package descriptors shares out the files that a process may have open. A node whose resources have taken all there
// are can't reach etcd again, nor answer on its port, and loses everything.
package descriptors

import (
	"net"
	"syscall"
)

// maxReserved is how many files are kept from resources, at most.
const maxReserved = 128

// Shares says up to how many open files something new may be opened. Resources stop first, then requests to the node's
// port; the last files are for etcd. 0 stands for any number.
type Shares struct{ Limit, Resources, Requests int }

// Read returns the shares of this process's limit.
func Read() (Shares, error) {
	limit, err := readLimit()
	return divideLimit(limit), err
}

func divideLimit(limit int) Shares {
	reserved := min(limit/4, maxReserved)
	return Shares{Limit: limit, Resources: limit - reserved, Requests: limit - reserved/2}
}

// Listener returns a listener that hangs up on callers while no more files are left than etcd may need.
func (s Shares) Listener(l net.Listener) net.Listener { return limitedListener{l, s.Requests} }

type limitedListener struct {
	net.Listener
	maxOpen int // in use; 0: any number
}

// Accept waits for the next caller that is to be answered.
func (l limitedListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil || l.maxOpen == 0 || descriptorNumber(conn) < l.maxOpen {
			return conn, err
		}
		conn.Close()
	}
}

// descriptorNumber returns the descriptor of a connection. A system gives the lowest that is free, so it is as high as many were
// in use.
func descriptorNumber(conn net.Conn) (fd int) {
	if c, ok := conn.(syscall.Conn); ok {
		if raw, err := c.SyscallConn(); err == nil {
			_ = raw.Control(func(n uintptr) { fd = int(n) }) // one that is closed already has none
		}
	}
	return fd
}
