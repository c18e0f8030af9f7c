//go:build !linux

package tcp

import "net"

// IsEstablished always returns true on this system, so a connection counts as open until its reader sees EOF.
func IsEstablished(*net.TCPConn) bool { return true }

// MeasureCapacity returns 0 on this system.
func MeasureCapacity(*net.TCPConn) int32 { return 0 }

// CountUnread returns 0 on this system.
func CountUnread(*net.TCPConn) int32 { return 0 }

// FixCapacity does nothing on this system.
func FixCapacity(*net.TCPConn, bool) {}

// DoubleCapacity does nothing on this system.
func DoubleCapacity(*net.TCPConn) {}
