package footprint

import (
	"io"
	"net"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/internal/base/tcp"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// connect returns both ends of a connection, which the end of the test closes.
func connect(t *testing.T) (conn *net.TCPConn, server net.Conn) {
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	if conn, err = net.DialTCP("tcp", nil, listener.Addr().(*net.TCPAddr)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if server, err = listener.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { server.Close() })
	return conn, server
}

func TestSocketCountsWithItsCapacity(t *testing.T) {
	conn, _ := connect(t)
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

// crowd gives the process 800 MiB and sockets with the given capacity in all, and returns a further one.
func crowd(t *testing.T, capacity int64) (_ *Socket, _ *net.TCPConn, server net.Conn) {
	process.start()
	before := debug.SetMemoryLimit(800 * mib)
	add := func(sign int64) { process.update(func() { process.sockets += sign * capacity }) }
	add(1)
	s := &Socket{}
	conn, server := connect(t)
	s.Set(conn)
	t.Cleanup(func() { s.Set(nil); debug.SetMemoryLimit(before); add(-1) })
	return s, conn, server
}

// The kernel grows a socket that reads large messages, unless the node is crowded.
func TestCrowdedSocketsDontGrow(t *testing.T) {
	for name, others := range map[string]int64{"few": 0, "many": 101 * mib} {
		t.Run(name, func(t *testing.T) {
			s, conn, server := crowd(t, others)
			initial := tcp.MeasureCapacity(conn)
			go func() { _, _ = server.Write(make([]byte, 20*mib)) }()
			s.BeforeRead(1)
			if _, err := io.ReadFull(conn, make([]byte, 20*mib)); err != nil {
				t.Fatal(err)
			}
			if got := tcp.MeasureCapacity(conn); (got > initial) != (others == 0) {
				t.Errorf("want growth only beside few sockets, got %d bytes after %d", got, initial)
			}
		})
	}
}

func TestOnlyAFastSocketGrowsOnACrowdedNode(t *testing.T) {
	s, conn, _ := crowd(t, 101*mib)
	initial := int(tcp.MeasureCapacity(conn))
	s.BeforeRead(1)
	synctest.Test(t, func(t *testing.T) {
		for _, step := range []struct {
			name       string
			read, want int
			isBlocked  bool
			grown      int64
		}{
			{"the first second", initial, initial, false, 0},
			{"emptied once", initial, initial, false, 0},
			{"blocked", 3 * initial, initial, true, 0},
			{"the others have grown", 3 * initial, initial, false, 100 * mib},
			{"emptied three times", 3 * initial, 2 * initial, false, 0},
		} {
			time.Sleep(time.Second)
			s.SetBlocked(step.isBlocked)
			process.update(func() { process.grown += step.grown; process.sockets += step.grown })
			s.CountRead(step.read)
			process.update(func() { process.grown -= step.grown; process.sockets -= step.grown })
			if got := int(tcp.MeasureCapacity(conn)); got != step.want {
				t.Errorf("%s: want %d bytes, got %d", step.name, step.want, got)
			}
		}
	})
}

// A server that is 300 ms away can send only one and a half times the capacity in a second.
func TestSocketOfADistantServerGrowsOnACrowdedNode(t *testing.T) {
	s, conn, _ := crowd(t, 101*mib)
	initial := tcp.MeasureCapacity(conn)
	synctest.Test(t, func(t *testing.T) {
		for range 2 {
			time.Sleep(time.Second)
			s.CountRead(int(initial) * 3 / 2)
		}
	})
	if got := tcp.MeasureCapacity(conn); got != 2*initial {
		t.Errorf("want %d bytes, got %d", 2*initial, got)
	}
}

// A few feeds with large messages have crowded the node by their growth alone. A fast one that comes later needs some too.
func TestGrowthBeforeTheCrowdingLeavesTheSecondPart(t *testing.T) {
	a := newTestAccount(t, new(int64(800*mib)), 800*mib)
	a.update(func() { a.sockets, a.grown = 110*mib, 105*mib })
	if !a.mayGrowSocket(90*mib) || a.mayGrowSocket(91*mib) {
		t.Error("want the sockets to grow from 110 MiB to 200, got another limit")
	}
}

// Only the system's limit can kill the process, so GOMEMLIMIT closes nothing.
func TestFullSocketIsClosedAsALastResort(t *testing.T) {
	for name, c := range map[string]struct {
		others int64
		unread int32
		want   bool
	}{
		"beyond GOMEMLIMIT": {900 * mib, 50_000, false}, "beyond the system's limit": {2 * readSystemLimit(), 50_000, true},
		"that, but nearly empty": {2 * readSystemLimit(), 5000, false},
	} {
		t.Run(name, func(t *testing.T) {
			s, conn, server := crowd(t, 0)
			process.unread.Add(c.others)
			defer process.unread.Add(-c.others)
			_, _ = server.Write(make([]byte, c.unread))
			wait.Until(t, "the data arrives", func() bool { return tcp.CountUnread(conn) == c.unread })
			if got := s.MustClose(); got != c.want || (process.unread.Load() == c.others) != c.want {
				t.Errorf("want %t, and the data to count unless it is closed, got %t and %d bytes", c.want, got, process.unread.Load()-c.others)
			}
			if s.BeforeRead(1); process.unread.Load() != c.others {
				t.Errorf("want no unread data once the feed reads, got %d bytes", process.unread.Load()-c.others)
			}
		})
	}
}
