package footprint

import (
	"net"
	"testing"
)

func TestSocketCountsWithItsCapacity(t *testing.T) {
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	conn, err := net.DialTCP("tcp", nil, listener.Addr().(*net.TCPAddr))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	var s Socket
	for i, step := range []struct {
		size          int // the kernel doubles it
		change        func()
		want, blocked int64
	}{
		{10_000, func() { s.Set(conn) }, 20_000, 0},
		{20_000, func() { s.CountRead(measureInterval - 1) }, 20_000, 0},
		{20_000, func() { s.SetBlocked(true) }, 20_000, 20_000},
		{20_000, func() { s.CountRead(1) }, 40_000, 40_000},
		{20_000, func() { s.SetBlocked(false) }, 40_000, 0},
		{20_000, func() { s.SetBlocked(true) }, 40_000, 40_000},
		{20_000, func() { s.Set(nil) }, 0, 0},
	} {
		if err := conn.SetReadBuffer(step.size); err != nil {
			t.Fatal(err)
		}
		step.change()
		process.update(func() {
			if process.sockets != step.want || process.blocked != step.blocked {
				t.Errorf("step %d: want %d bytes, %d of them blocked, got %d and %d", i, step.want, step.blocked, process.sockets, process.blocked)
			}
		})
	}
}
