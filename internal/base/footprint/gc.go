// Package footprint has drm's whole policy for memory: how much the process has (limit.go), how that is divided
// (parts.go), what each feed may hold (holding.go, socket.go), the GC percentage of each kind of process, returning memory
// to the operating system, and keeping goroutine stacks small.
package footprint

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/times"
)

// idleGCPercent is the GC percentage (GOGC) of a process that only waits.
const idleGCPercent = 20

// ConfigureIdle configures the runtime for a process that mostly waits, such as a supervisor. It lowers the GC
// percentage, which trades CPU time for memory, and turns memory profiling off.
func ConfigureIdle() {
	runtime.MemProfileRate = 0
	debug.SetGCPercent(idleGCPercent)
}

// Shrink returns unused memory to the operating system: garbage, and the pages of the executable that only startup or a
// burst has touched. It takes two garbage collections, which run concurrently with the program.
func Shrink() {
	runtime.GC() // objects in a sync.Pool survive one collection
	debug.FreeOSMemory()
	unmapProgram()
}

// A worker normally runs with a GC percentage of 50, so that it stays small. At a high allocation rate, as when it
// delivers thousands of events a second, GC would then take a quarter of its time, so the percentage is raised.
const (
	normalGCPercent = 50
	minBusyPercent  = 100      // the minimum at a high allocation rate; below it, a large heap stalls the node's loop
	maxGCPercent    = 400      // the maximum at a high allocation rate
	bodyGCPercent   = 35       // for a small heap with a large response, whose text is cheap to collect
	busyHeadroom    = 64 << 20 // the garbage, in bytes, to allow at a high allocation rate

	tuneInterval  = 250 * time.Millisecond
	lowAllocation = 1 << 20 // bytes per tuneInterval up to which the allocation rate is low
)

// GCTuner adjusts the GC percentage of a worker to its workload.
type GCTuner struct {
	failover chan struct{} // signalled when this node is about to get another node's resources
}

// NewGCTuner returns a GCTuner. It acts only while Run is running.
func NewGCTuner() *GCTuner { return &GCTuner{failover: make(chan struct{}, 1)} }

// Observe signals Run when a failover begins. It doesn't block.
func (g *GCTuner) Observe(e cluster.Event) {
	if e.Type == cluster.NodeGone || e.Type == cluster.NodeLeaving {
		select {
		case g.failover <- struct{}{}:
		default:
		}
	}
}

// Run adjusts the GC percentage until ctx ends. It does nothing if the operator has set GOGC; see WorkerEnv.
func (g *GCTuner) Run(ctx context.Context) {
	if os.Getenv("GOGC") != strconv.Itoa(normalGCPercent) {
		return
	}
	read := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}, {Name: "/gc/heap/live:bytes"}}
	metrics.Read(read)
	before, percent := read[0].Value.Uint64(), normalGCPercent
	var busyAt time.Time
	starved := starvation{countLate: limit.CountLateGoroutines}
	for {
		failingOver := false
		select {
		case <-ctx.Done():
			return
		case <-g.failover:
			failingOver = true
		case <-processBodies.admitted:
		case <-time.After(tuneInterval):
		}
		metrics.Read(read)
		now := read[0].Value.Uint64()
		// A failover would be half over before the allocation rate showed it.
		if failingOver || now-before > lowAllocation || percent > normalGCPercent && starved.isRecent() {
			busyAt = time.Now()
		}
		live := read[1].Value.Uint64()
		next := gcPercentFor(time.Since(busyAt), live)
		if live < 2*busyHeadroom && processBodies.isInUse() {
			next = bodyGCPercent
		}
		if next != percent {
			percent = next
			debug.SetGCPercent(percent)
		}
		before = now
	}
}

// gcPercentFor returns the percentage that allows busyHeadroom bytes of garbage, between minBusyPercent and
// maxGCPercent, or normalGCPercent once the allocation rate has been low for burstQuietPeriod. An earlier return would
// put the heap above its goal in the middle of a burst, and every goroutine that allocates would wait for the
// collector.
func gcPercentFor(quiet time.Duration, live uint64) int {
	if quiet >= burstQuietPeriod {
		return normalGCPercent
	}
	return int(min(max(busyHeadroom*100/max(live, 1), minBusyPercent), maxGCPercent))
}

// WorkerEnv adds the runtime settings of a worker process to env. Settings of the operator take precedence.
//
// A node holds long-lived state and allocates little, so GOGC=50 saves memory at little cost in CPU.
// adaptivestackstart=0 starts goroutines with the smallest stack instead of the recent average, which would double the
// stacks of thousands of idle goroutines. Memory profiling is off unless profiled is set.
func WorkerEnv(env []string, profiled bool) []string {
	if _, set := os.LookupEnv("GOGC"); !set {
		env = append(env, "GOGC="+strconv.Itoa(normalGCPercent))
	}
	debug := "adaptivestackstart=0,"
	if !profiled {
		debug += "memprofilerate=0,"
	}
	return append(env, "GODEBUG="+debug+os.Getenv("GODEBUG")) // the last setting wins, in env and in GODEBUG
}

// PostponeGC turns garbage collection off for a quarter of a second, so that a short run needs none. Nothing else may
// set the GC percentage meanwhile.
func PostponeGC() {
	percent := debug.SetGCPercent(-1)
	time.AfterFunc(250*time.Millisecond, func() { debug.SetGCPercent(percent) })
}

// burstQuietPeriod is how long no resource must start, connect or stop for a burst to count as over.
const burstQuietPeriod = 5 * time.Second

// recoveryPeriod is how long a process counts as starved after its goroutines were late.
const recoveryPeriod = 30 * time.Second

// starvation tells a process that lacks CPU time from a quiet one. Both allocate and connect little, but a needless
// garbage collection delays the renewals of the first by seconds.
type starvation struct {
	countLate func() uint64
	late      uint64
	seenAt    time.Time
}

// isRecent reports whether a call within recoveryPeriod has found more late goroutines.
func (s *starvation) isRecent() bool {
	if late := s.countLate(); late != s.late {
		s.late, s.seenAt = late, time.Now()
	}
	return time.Since(s.seenAt) < recoveryPeriod
}

// Burst returns memory to the operating system after many resources have started, connected or stopped. Go would keep
// that memory for minutes, although holding thousands of connections needs only a fraction of the memory that opening
// them does.
type Burst struct {
	changes atomic.Int64 // resources started, connected or stopped
}

// Observe counts the starts and stops among cluster events. It doesn't block and may be called concurrently.
func (b *Burst) Observe(e cluster.Event) {
	if e.Type == cluster.Started || e.Type == cluster.Stopped {
		b.changes.Add(1)
	}
}

// Count counts one more change, such as an attempt to connect.
func (b *Burst) Count() { b.changes.Add(1) }

// Run calls Shrink after each burst until ctx ends, then returns nil.
func (b *Burst) Run(ctx context.Context) error {
	b.followBursts(ctx, &starvation{countLate: limit.CountLateGoroutines}, Shrink)
	return nil
}

// followBursts calls onEnd after each burst until ctx ends.
func (b *Burst) followBursts(ctx context.Context, starved *starvation, onEnd func()) {
	const minChanges = 100
	// The counts at the last Shrink and at the last check. Startup counts as a burst.
	returned, last := int64(-minChanges), int64(0)
	// On an overloaded node, a ticker's late tick is followed by a prompt one, which would look like a quiet period.
	for times.Sleep(ctx, burstQuietPeriod) == nil {
		now := b.changes.Load()
		if !starved.isRecent() && now == last && now-returned >= minChanges {
			onEnd()
			returned = now
		}
		last = now
	}
}
