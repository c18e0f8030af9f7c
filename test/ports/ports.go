// Package ports gives tests ports of this machine that stay theirs: a server that is stopped finds its own still free
// when it starts again.
package ports

import (
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"syscall"
	"testing"
)

// Take returns an address with an IP of this machine on which nobody else will listen until the test ends.
func Take(t testing.TB, ip string) (address string) {
	t.Helper()
	address, release, err := Reserve(ip)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(release)
	return address
}

// Reserve does as Take, until giveBack is called.
//
// A UDP socket marks the port as taken for all who ask here, in other processes too. The port lies below those that
// systems give to outgoing connections and to who listens on any.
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

// stopListening frees a port at once. Closing alone doesn't: a process that another test is just starting has a copy of
// the socket until it runs its own program.
func stopListening(l *net.TCPListener) {
	if raw, err := l.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { _ = syscall.Shutdown(int(fd), syscall.SHUT_RD) })
	}
	_ = l.Close()
}
