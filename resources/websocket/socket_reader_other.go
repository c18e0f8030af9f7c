//go:build !linux

package websocket

import (
	"io"
	"net"
)

// newSocketReader returns conn. Only Linux has a stable interface for raw system calls.
func newSocketReader(conn net.Conn) io.Reader { return conn }
