package tcp

import (
	"net"

	"golang.org/x/sys/unix"
)

// IsEstablished reports whether both sides still have the connection open, regardless of unread data.
func IsEstablished(conn *net.TCPConn) (established bool) {
	control(conn, func(fd int) {
		info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		established = err == nil && info.State == unix.BPF_TCP_ESTABLISHED
	})
	return established
}

// MeasureCapacity returns the memory that the kernel would fill if conn were no longer read, or 0 if it is nil or closed.
func MeasureCapacity(conn *net.TCPConn) int64 {
	size := 0
	control(conn, func(fd int) { size, _ = unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF) })
	return int64(size)
}

// control calls f with the descriptor of conn, unless that is nil or closed.
func control(conn *net.TCPConn, f func(fd int)) {
	if conn == nil {
		return
	}
	if raw, err := conn.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { f(int(fd)) })
	}
}
