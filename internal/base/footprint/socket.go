package footprint

import (
	"net"
	"sync/atomic"

	"github.com/drm-cluster/drm/internal/base/tcp"
)

// measureInterval is the data, in bytes, after which a socket is measured again.
const measureInterval = 64 << 10

// Socket counts the connection of a feed against the memory of the process, because the kernel charges the cgroup for
// unread data. A burst or a blocked sink fills it at once, so it counts with its capacity: 128 KiB at first, and up to
// megabytes as the kernel sees it being read fast. It is safe for concurrent use.
type Socket struct {
	conn           atomic.Pointer[net.TCPConn]
	read, capacity atomic.Int64 // in bytes
	isBlocked      atomic.Bool  // changes only under process.mu
}

// SetBlocked says whether the feed's sink is blocked, so that the socket may soon stay full. That takes effect with the
// next garbage collection, because an update stops the world. It must not be called concurrently with itself.
func (s *Socket) SetBlocked(isBlocked bool) {
	if isBlocked == s.isBlocked.Load() {
		return
	}
	process.mu.Lock()
	defer process.mu.Unlock()
	if s.isBlocked.Store(isBlocked); isBlocked {
		process.blocked += s.capacity.Load()
	} else {
		process.blocked -= s.capacity.Load()
	}
}

// Set replaces the connection. The last call must pass nil.
func (s *Socket) Set(conn *net.TCPConn) {
	s.conn.Store(conn)
	s.measure()
}

// CountRead records that n bytes were read.
func (s *Socket) CountRead(n int) {
	if s.read.Add(int64(n)) >= measureInterval {
		s.read.Store(0)
		s.measure()
	}
}

func (s *Socket) measure() {
	if capacity := tcp.MeasureCapacity(s.conn.Load()); capacity != s.capacity.Load() {
		process.update(func() {
			growth := capacity - s.capacity.Swap(capacity)
			if process.sockets += growth; s.isBlocked.Load() {
				process.blocked += growth
			}
		})
	}
}
