package footprint

import (
	"cmp"
	"math"
	"net"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"sync/atomic"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/drm-cluster/drm/internal/base/tcp"
)

const (
	socketInterval = time.Second      // between measurements of the sockets of blocked feeds
	systemInterval = 10 * time.Second // at least, between readings of the system's limit, which can change in place
)

// account knows the memory of a process, which parts.go divides: the lower of the system's limit and GOMEMLIMIT, less
// what the sockets of blocked feeds can take. The kernel fills those once a feed stops reading, and charges the cgroup.
// They count for at most half, because most never fill.
type account struct {
	readSystem func() int64
	start      func() // begins the updates, once
	memory     atomic.Int64
	buffers    Budget

	mu       sync.Mutex
	sockets  map[*Socket]bool // whether its feed is still blocked
	system   int64            // the last result of readSystem
	systemAt time.Time        // when that was checked
	// runtimeLimit is GOMEMLIMIT once SetRuntimeLimit has taken the runtime's limit over, and until then 0.
	runtimeLimit int64
	// The bytes that the sockets hold and can hold, and the live data outside the buffers.
	unread, capacity, others int64
}

var process = newAccount(readSystemLimit)

func newAccount(readSystem func() int64) *account {
	a := &account{readSystem: readSystem, sockets: map[*Socket]bool{}}
	a.buffers.measureReserve = func() int64 { return a.memory.Load() / bufferDivisor }
	a.start = sync.OnceFunc(func() {
		a.update(func() { a.system = readSystem() })
		afterCollection(a.followSockets) // a timer must not belong to the caller's synctest bubble
		a.followCollections()
	})
	return a
}

// readSystemLimit returns nine tenths of the memory of the process's cgroup or of the machine, whichever is less. The
// rest is for the supervisor, the executable and the kernel.
func readSystemLimit() int64 {
	return findLowestLimit(memlimit.FromCgroup, memlimit.FromSystem) / 10 * 9
}

// findLowestLimit returns the lowest limit of those sources that have one.
func findLowestLimit(sources ...memlimit.Provider) int64 {
	lowest := uint64(math.MaxInt64)
	for _, read := range sources {
		if limit, err := read(); err == nil {
			lowest = min(lowest, limit)
		}
	}
	return int64(lowest)
}

// SetRuntimeLimit keeps the garbage collector within the memory from now on, unless GOMEMLIMIT is "off". It is for drm's
// own worker: a program configures its runtime itself.
func SetRuntimeLimit() {
	if process.start(); os.Getenv("GOMEMLIMIT") != "off" {
		process.update(func() { process.runtimeLimit = debug.SetMemoryLimit(-1) })
	}
}

// readMemory returns the memory, after a look at the runtime's limit, which a program may change.
func (a *account) readMemory() int64 {
	a.start()
	a.update(func() {})
	return a.memory.Load()
}

// update calls change with a.mu held, and then applies the result to the runtime and the buffers.
func (a *account) update(change func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	change()
	limit, before := min(cmp.Or(a.runtimeLimit, debug.SetMemoryLimit(-1)), a.system), a.buffers.total()
	memory := max(limit-a.capacity, limit/2)
	a.memory.Store(memory)
	a.buffers.lendUpTo(memory/100*ceilingPercent-a.others, before)
	if a.runtimeLimit > 0 { // while the sockets leave their room unused, the collector may have what it needs of that
		debug.SetMemoryLimit(max(memory, min(2*(a.others+a.buffers.Used()), limit-a.unread)))
	}
}

// checkSystem reads the system's limit if that is due. The caller holds a.mu.
func (a *account) checkSystem() {
	if time.Since(a.systemAt) >= systemInterval {
		a.system, a.systemAt = a.readSystem(), time.Now()
	}
}

// afterCollection calls f on another goroutine after the next garbage collection.
func afterCollection(f func()) { runtime.AddCleanup(new(*byte), func(f func()) { f() }, f) }

// followCollections measures the live data after each garbage collection.
func (a *account) followCollections() {
	afterCollection(func() {
		samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}}
		metrics.Read(samples)
		a.update(func() {
			a.others = max(int64(samples[0].Value.Uint64()+samples[1].Value.Uint64())-a.buffers.Used(), 0)
			a.checkSystem()
		})
		a.followCollections()
	})
}

// followSockets measures the sockets now and at every socketInterval.
func (a *account) followSockets() {
	a.update(func() {
		if a.measureSockets(); a.buffers.Used() > 0 { // a process whose feeds all wait has few collections
			a.checkSystem()
		}
	})
	time.AfterFunc(socketInterval, a.followSockets)
}

// measureSockets measures the sockets of blocked feeds, and forgets those that have been read since. The caller holds
// a.mu.
func (a *account) measureSockets() {
	a.unread, a.capacity = 0, 0
	seen := map[*net.TCPConn]bool{} // streams of HTTP/2 share one
	for s, isBlocked := range a.sockets {
		var unread, capacity int64
		if conn := s.Conn.Load(); !seen[conn] {
			seen[conn] = true
			unread, capacity = tcp.MeasureReceiveBuffer(conn)
		}
		if a.unread, a.capacity = a.unread+unread, a.capacity+capacity; !isBlocked && unread == 0 {
			delete(a.sockets, s)
		}
	}
}

// Socket counts the connection of a feed against the memory, from when its sink is blocked until it has caught up.
type Socket struct {
	Conn atomic.Pointer[net.TCPConn] // may be nil or closed
}

// SetBlocked says whether the sink is blocked. The last call must pass false.
func (s *Socket) SetBlocked(blocked bool) {
	process.update(func() {
		if _, isCounted := process.sockets[s]; !isCounted {
			_, capacity := tcp.MeasureReceiveBuffer(s.Conn.Load()) // a fast feed fills it before the next measurement
			process.unread, process.capacity = process.unread+capacity, process.capacity+capacity
		}
		process.sockets[s] = blocked
	})
}
