//go:build !linux

package tcp

import "net"

// Established is true: the kernel isn't asked here, so a connection counts as open until its reader finds the end.
func Established(*net.TCPConn) bool { return true }
