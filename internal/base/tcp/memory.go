package tcp

import (
	"context"
	"net"
)

// DialInMemory makes all connections of this process's resources in place of the network, if a test has set it. Time
// in a synctest bubble stands still while a goroutine waits for a real socket.
var DialInMemory func(ctx context.Context, addr string) (net.Conn, error)
