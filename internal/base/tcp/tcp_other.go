//go:build !linux

package tcp

import "net"

// IsEstablished always returns true on this system, so a connection counts as open until its reader sees EOF.
func IsEstablished(*net.TCPConn) bool { return true }

// MeasureReceiveBuffer returns zeros on this system.
func MeasureReceiveBuffer(*net.TCPConn) (unread, capacity int64) { return 0, 0 }
