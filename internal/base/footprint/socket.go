package footprint

import (
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/internal/base/tcp"
)

// measureInterval is the data, in bytes, after which a socket is measured again.
const measureInterval = 64 << 10

// Socket counts the connection of a feed against the memory of the process. It is safe for concurrent use.
//
// Under cgroups v2 the kernel charges unread data to the process, accepts it beyond the limit, and can't reclaim it. It
// then kills the process at its next page fault. A burst or a blocked sink fills a socket at once, so it counts with its
// capacity. That is 128 KiB at first, and the kernel raises it to megabytes after a single large message.
//
// Capacity is a promise to the server. To take it back would drop packets, and the server would then pause for up to two
// minutes. So it is limited before it is given: once the sockets have their part of the memory, the kernel grows none. A
// fast and distant feed needs more, so a socket that is emptied within a second is still doubled, until all have grown by
// another such part. A server can send about half the capacity in each round trip, so that serves those of up to 0.5 s.
type Socket struct {
	conn      atomic.Pointer[net.TCPConn]
	read      atomic.Int64 // the bytes since the last measurement
	unread    atomic.Int32 // at the last MustClose, or 0 if the feed has read since
	isFixed   atomic.Bool  // the kernel no longer grows it
	isBlocked atomic.Bool  // changes only under mu

	mu                sync.Mutex // is locked before process.mu
	capacity, initial int32      // in bytes
	rateBytes         int64      // read since rateSince
	rateSince         int64      // in nanoseconds since 1970
}

// Set replaces the connection. The last call must pass nil.
func (s *Socket) Set(conn *net.TCPConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if old := s.conn.Swap(conn); s.isFixed.Swap(false) { // the connection of a poll is used again
		tcp.FixCapacity(old, false)
	}
	s.setUnread(0)
	capacity := tcp.MeasureCapacity(conn)
	s.record(capacity, capacity)
}

// Close closes the connection, if there is one.
func (s *Socket) Close() error {
	if conn := s.conn.Load(); conn != nil {
		return conn.Close()
	}
	return nil
}

// BeforeRead is called once a message has memory for the given size, and before it is read on.
func (s *Socket) BeforeRead(size int) {
	if s.unread.Load() != 0 {
		s.setUnread(0)
	}
	if size >= measureInterval || process.isCrowded.Load() && !s.isFixed.Load() {
		s.measure(0)
	}
}

// CountRead records that a message of n bytes was read.
func (s *Socket) CountRead(n int) {
	if s.read.Add(int64(n)) >= measureInterval {
		s.measure(s.read.Swap(0))
	}
}

// measure records the capacity and limits its growth, after messages of the given size were read.
func (s *Socket) measure(read int64) {
	if s.conn.Load() == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	conn := s.conn.Load()
	s.rateBytes += read
	if elapsed := time.Duration(time.Now().UnixNano() - s.rateSince); elapsed >= time.Second && read > 0 {
		isFast := float64(s.rateBytes) > float64(s.capacity)*elapsed.Seconds()
		if isFast && s.isFixed.Load() && !s.isBlocked.Load() && process.mayGrowSocket(int64(s.capacity)) {
			tcp.DoubleCapacity(conn)
		}
		s.rateBytes, s.rateSince = 0, s.rateSince+int64(elapsed)
	}
	if process.isCrowded.Load() && !s.isFixed.Swap(true) {
		tcp.FixCapacity(conn, true)
	}
	s.record(tcp.MeasureCapacity(conn), s.initial)
}

// SetBlocked says whether the feed's sink is blocked, so that the socket may soon stay full. That takes effect with the
// next garbage collection, because an update stops the world.
func (s *Socket) SetBlocked(isBlocked bool) {
	if isBlocked == s.isBlocked.Load() {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	process.mu.Lock()
	defer process.mu.Unlock()
	s.count(-1)
	s.isBlocked.Store(isBlocked)
	s.count(1)
}

// record changes the capacity, and the one that the connection began with. The caller holds s.mu.
func (s *Socket) record(capacity, initial int32) {
	if capacity != s.capacity || initial != s.initial {
		process.update(func() {
			s.count(-1)
			s.capacity, s.initial = capacity, initial
			s.count(1)
		})
	}
}

// count adds s to the sums of the process, or subtracts it. The caller holds s.mu and process.mu.
func (s *Socket) count(sign int64) {
	process.sockets += sign * int64(s.capacity)
	process.grown += sign * int64(max(s.capacity-s.initial, 0))
	if s.isBlocked.Load() {
		process.blocked += sign * int64(s.capacity)
	}
}

// mayGrowSocket reports whether the sockets may grow by so many further bytes. What the kernel gave them within their
// first part doesn't count.
func (a *account) mayGrowSocket(growth int64) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	part := a.limit / socketDivisor
	return min(a.grown, a.sockets-part)+growth <= part
}
