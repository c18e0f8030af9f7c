// Package ports reserves local ports for tests, so that a stopped server can restart on the same port.
package ports

import (
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"syscall"
	"testing"
)

// Take returns an address on the local IP whose port is reserved until the test ends.
func Take(t testing.TB, ip string) (address string) {
	t.Helper()
	address, release, err := Reserve(ip)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(release)
	return address
}

// Reserve is like Take, but the reservation lasts until release is called.
//
// A UDP socket on the same port marks it as reserved for all users of this package, in any process. The port is below
// the ephemeral range, so the kernel doesn't assign it.
func Reserve(ip string) (address string, release func(), err error) {
	for range 100 {
		port := strconv.Itoa(10_000 + rand.IntN(22_000))
		marker, failed := net.ListenPacket("udp", "127.0.0.1:"+port)
		if failed != nil {
			err = failed
			continue
		}
		l, failed := net.Listen("tcp", net.JoinHostPort(ip, port))
		if failed != nil {
			_ = marker.Close()
			err = failed
			continue
		}
		address = l.Addr().String()
		stopListening(l.(*net.TCPListener))
		return address, func() { _ = marker.Close() }, nil
	}
	return "", nil, fmt.Errorf("find a free port: %w", err)
}

// IsFree reports whether a server can listen on address. After a server in this process has stopped, that takes as long
// as a child process has a copy of its socket; see stopListening.
func IsFree(address string) bool {
	l, err := net.Listen("tcp", address)
	if err == nil {
		stopListening(l.(*net.TCPListener))
	}
	return err == nil
}

// stopListening frees a port immediately. Close alone is not enough: a process that another test has just forked holds
// a copy of the socket until it calls exec.
func stopListening(l *net.TCPListener) {
	if raw, err := l.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { _ = syscall.Shutdown(int(fd), syscall.SHUT_RD) })
	}
	_ = l.Close()
}
