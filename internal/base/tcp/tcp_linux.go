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

// MeasureReceiveBuffer returns the kernel's memory for the data that has not been read, and the size up to which that
// can grow unless the reader goes on. Both are 0 if conn is nil or closed.
func MeasureReceiveBuffer(conn *net.TCPConn) (unread, capacity int64) {
	control(conn, func(fd int) {
		used, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_MEMINFO) // its first member; 0 before Linux 4.12
		size, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF)
		unread, capacity = int64(used), int64(size)
	})
	return unread, capacity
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
