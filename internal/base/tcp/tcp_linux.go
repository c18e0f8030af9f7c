package tcp

import (
	"cmp"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"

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
func MeasureCapacity(conn *net.TCPConn) int32 {
	size := 0
	control(conn, func(fd int) { size, _ = unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF) })
	return int32(size)
}

// CountUnread returns the bytes that have arrived on conn and were not read.
func CountUnread(conn *net.TCPConn) int32 {
	n := 0
	control(conn, func(fd int) { n, _ = unix.IoctlGetInt(fd, unix.SIOCINQ) })
	return int32(n)
}

// FixCapacity keeps the kernel from raising the capacity of conn, or lets it again. It does nothing before Linux 5.15.
func FixCapacity(conn *net.TCPConn, isFixed bool) {
	locks := 0
	if isFixed {
		locks = 2 // SOCK_RCVBUF_LOCK
	}
	control(conn, func(fd int) { _ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_BUF_LOCK, locks) })
}

// DoubleCapacity doubles the fixed capacity of conn. Beyond what a process may set, it lets the kernel grow it again.
func DoubleCapacity(conn *net.TCPConn) {
	size, most := int(MeasureCapacity(conn)), readMaxCapacity()
	control(conn, func(fd int) { // if an option fails, the capacity stays
		if size < most {
			_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, size) // the kernel doubles it
		}
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_WINDOW_CLAMP, 2*size) // before Linux 7.1, the window would not follow
	})
	FixCapacity(conn, 2*size <= most)
}

// readMaxCapacity returns the highest capacity that a process may set. Older kernels hide the limit in a container.
var readMaxCapacity = sync.OnceValue(func() int {
	const usualLimit = 212_992
	text, _ := os.ReadFile("/proc/sys/net/core/rmem_max")
	limit, _ := strconv.Atoi(strings.TrimSpace(string(text)))
	return 2 * cmp.Or(limit, usualLimit)
})

// control calls f with the descriptor of conn, unless that is nil or closed.
func control(conn *net.TCPConn, f func(fd int)) {
	if conn == nil {
		return
	}
	if raw, err := conn.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { f(int(fd)) })
	}
}
