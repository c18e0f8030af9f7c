//go:build !linux

package tcp

import "net"

// IsEstablished always returns true on this system, so a connection counts as open until its reader sees EOF.
func IsEstablished(*net.TCPConn) bool { return true }

// MeasureCapacity returns 0 on this system.
func MeasureCapacity(*net.TCPConn) int64 { return 0 }
