package dev

import (
	"net"

	"golang.org/x/sys/unix"
)

// Established reports whether both sides still have the connection open, regardless of unread data. A server that
// detects overlapping connections needs the kernel's answer, because the reader of the old connection may not have seen
// its close yet when the new one arrives.
func Established(conn *net.TCPConn) bool {
	raw, err := conn.SyscallConn()
	if err != nil {
		return false
	}
	established := false
	err = raw.Control(func(fd uintptr) {
		info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
		established = err == nil && info.State == unix.BPF_TCP_ESTABLISHED
	})
	return err == nil && established
}
