package node

import "net"

// lockName takes a name that only one process of this machine can have, and that is free again when it is gone, however
// it ends: a socket without a file.
func lockName(name string) (release func(), free bool) {
	socket, err := net.Listen("unix", "@"+name)
	if err != nil {
		return nil, false
	}
	return func() { _ = socket.Close() }, true
}
