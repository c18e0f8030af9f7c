//go:build !linux

package dev

import "net"

// Established always returns true on this system, so a connection counts as open until its reader sees EOF.
func Established(*net.TCPConn) bool { return true }
