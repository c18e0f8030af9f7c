package node

import "net"

// lockName acquires a host-wide lock on name, and reports whether it was free. The lock is an abstract Unix socket,
// which the kernel releases however the process exits.
func lockName(name string) (release func(), free bool) {
	socket, err := net.Listen("unix", "@"+name)
	if err != nil {
		return nil, false
	}
	return func() { _ = socket.Close() }, true
}
