package footprint

import (
	"runtime/metrics"

	"github.com/drm-cluster/drm/internal/base/tcp"
)

// What a waiting feed doesn't read piles up in its connection: in the kernel up to the socket's capacity, or with HTTP/2
// on the heap up to the response's window. Neither can be made smaller without stalling the server, so with thousands of
// such feeds they may exceed the memory. Only closing a connection then frees it, and a kill would close them all.

// MustClose is called about once a second while the feed waits. It reports whether the caller must close the connection,
// because the process and its sockets are halfway from the system's limit for them to the one at which it is killed.
func (s *Socket) MustClose() bool {
	unread := tcp.CountUnread(s.conn.Load())
	s.setUnread(unread + unread/4) // with the headers and the kernel's bookkeeping
	process.mu.Lock()
	system, all, isStale := process.system, process.unread.Load(), process.unread.Load()-process.knownUnread > process.limit/64
	process.mu.Unlock()
	if isStale {
		process.update(func() {}) // garbage makes way first
	}
	if unread < measureInterval/2 || measureMapped()+all <= system+system/18 { // a nearly empty socket would free nothing
		return false
	}
	s.setUnread(0)
	return true
}

func (s *Socket) setUnread(n int32) { process.unread.Add(int64(n - s.unread.Swap(n))) }

// measureMapped returns the memory that the runtime has from the system.
func measureMapped() int64 {
	samples := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(samples)
	return int64(samples[0].Value.Uint64() - samples[1].Value.Uint64())
}

// CountWindow adds the window of an HTTP/2 response to those of the process, or subtracts it if size is negative. They
// belong to the margin of Holding.FitsFirst from the next garbage collection on.
func CountWindow(size int64) {
	process.mu.Lock()
	defer process.mu.Unlock()
	process.windows += size
}

// MustCloseResponse is MustClose for an HTTP/2 response with the given window. It must be closed if live data has four
// fifths of the memory, or the feeds' charges, which show a burst before a collection does, have all of it.
func MustCloseResponse(window int64) bool {
	process.mu.Lock()
	defer process.mu.Unlock()
	if process.others+process.buffered <= process.limit/5*4 && process.buffers.Used() <= process.limit {
		return false
	}
	process.others = max(process.others-window, 0) // until the next collection measures it
	return true
}
