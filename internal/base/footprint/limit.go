package footprint

import (
	"cmp"
	"io/fs"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"sync/atomic"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// systemInterval is the time between two readings of the system's limit, which can change in place.
const systemInterval = 10 * time.Second

// account knows the memory of a process, which parts.go divides: the lower of the system's limit and GOMEMLIMIT, less the
// capacity of the sockets of feeds whose sink is blocked (socket.go). Only garbage makes way for the other sockets.
// Sockets count for at most half, because most never fill.
type account struct {
	readSystem func() int64
	start      func() // begins the updates, once
	memory     atomic.Int64
	buffers    Budget
	isCrowded  atomic.Bool  // the sockets have their part
	unread     atomic.Int64 // the bytes in the sockets of feeds that wait

	mu     sync.Mutex
	system int64 // the last result of readSystem
	limit  int64 // the lower of that and GOMEMLIMIT
	// runtimeLimit is GOMEMLIMIT once SetRuntimeLimit has taken the runtime's limit over, and until then 0.
	runtimeLimit int64
	others       int64 // the live data outside the buffers
	buffered     int64 // the rest of it, which is less than their charge if their sinks have made no copies
	sockets      int64 // the sum of Socket.capacity
	blocked      int64 // the part of it that belongs to feeds with a blocked sink
	grown        int64 // the part of it that is above their initial capacities
	windows      int64 // see CountWindow
	knownUnread  int64 // unread at the last update
}

var process = newAccount(readSystemLimit)

func newAccount(readSystem func() int64) *account {
	a := &account{readSystem: readSystem}
	a.buffers.measureReserve = func() int64 { return a.memory.Load() / bufferDivisor }
	a.start = sync.OnceFunc(func() {
		a.readLimit()
		afterCollection(a.followSystem) // a timer must not belong to the caller's synctest bubble
		a.followCollections()
	})
	return a
}

// readSystemLimit returns nine tenths of the memory at which the process's cgroup is killed or throttled, or of the
// machine's, whichever is least. The rest is for the supervisor, the executable and the kernel.
func readSystemLimit() int64 { return readSystemLimitIn(os.DirFS("/")) }

// readSystemLimitIn is readSystemLimit with the root of the file system in which it looks for memory.high.
func readSystemLimitIn(root fs.FS) int64 {
	return findLowestLimit(memlimit.FromCgroup, memlimit.Limit(readMemoryHigh(root)), memlimit.FromSystem) / 10 * 9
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
		process.update(func() { process.runtimeLimit = cmp.Or(process.runtimeLimit, debug.SetMemoryLimit(-1)) })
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
	runtimeLimit, ceiling := cmp.Or(a.runtimeLimit, debug.SetMemoryLimit(-1)), int64(ceilingPercent)
	if a.runtimeLimit == 0 && runtimeLimit == math.MaxInt64 {
		ceiling = unawareCeilingPercent
	}
	limit, before := min(runtimeLimit, a.system), a.buffers.total()
	memory := max(limit-a.blocked, limit/2)
	a.limit, a.knownUnread = limit, a.unread.Load()
	a.memory.Store(memory)
	a.isCrowded.Store(a.sockets > limit/socketDivisor)
	a.buffers.lendUpTo(memory/100*ceiling-a.others, before)
	a.buffers.margin.Store((memory-max(limit-a.sockets, limit/2))/100*ceiling + a.windows)
	if a.runtimeLimit > 0 {
		// Garbage makes way for the sockets' capacity, but the collector keeps what it needs. Buffers are cheap to collect.
		// It gives way further for sockets that have filled, or have grown because they are busy and so may fill at any time.
		most := min(limit, max(min(a.system-a.knownUnread, limit-a.grown), (a.others+a.buffered)/4*5))
		debug.SetMemoryLimit(min(max(limit-a.sockets, limit/2, 2*a.others+a.buffered/4*5), most))
	}
}

// afterCollection calls f on another goroutine after the next garbage collection.
func afterCollection(f func()) { runtime.AddCleanup(new(*byte), func(f func()) { f() }, f) }

// followCollections measures the live data after each garbage collection.
func (a *account) followCollections() {
	before := a.buffers.Used()
	afterCollection(func() {
		samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}}
		metrics.Read(samples)
		live := int64(samples[0].Value.Uint64() + samples[1].Value.Uint64())
		buffered := min(max(before, a.buffers.Used()), live) // on a busy node this runs late, and buffers may have been delivered since
		a.update(func() { a.others, a.buffered = live-buffered, buffered })
		a.followCollections()
	})
}

// followSystem reads the system's limit now and at every systemInterval, while there are buffers. In an idle process,
// that would map megabytes of the executable again.
func (a *account) followSystem() {
	if a.buffers.Used() > 0 {
		a.readLimit()
	}
	time.AfterFunc(systemInterval, a.followSystem)
}

func (a *account) readLimit() {
	system := a.readSystem()
	a.update(func() { a.system = system })
}
