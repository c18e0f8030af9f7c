// Package footprint keeps small what a process takes of its machine's memory while it has little to do.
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
)

// idleGCPercent is how much may gather in a process that only waits, in percent of what is in use.
const idleGCPercent = 20

// Wait says that from now on this process does little but wait: it pays with processor time for memory, and keeps no
// profile of it.
func Wait() {
	runtime.MemProfileRate = 0
	debug.SetGCPercent(idleGCPercent)
}

// Shrink gives back to the system what this process doesn't need at the moment: garbage, and the pages of the program
// that only its start or a burst has touched. It takes as long as two garbage collections, beside everything else.
func Shrink() {
	runtime.GC() // what pools keep outlives one collection
	debug.FreeOSMemory()
	unmapProgram()
}

// A worker collects garbage at half of what is in use, so that it stays small. One that makes much of it, as when it
// delivers thousands of events a second, would spend a quarter of its time on that: it may let some gather. One that
// opens thousands of new websockets collects sooner, since the holes that garbage leaves between them stay for as long
// as they do (docs/internals/decisions.md).
const (
	normalGCPercent = 50       // of what is in use
	denseGCPercent  = 20       // the same, while many new websockets are opened
	maxGCPercent    = 400      // the same at the most, while much is made
	busyHeadroom    = 64 << 20 // bytes that may gather meanwhile

	tuneInterval   = 250 * time.Millisecond
	lowAllocation  = 1 << 20           // bytes made in that time that are not much
	denseThreshold = 100               // websockets started in that time that are many
	densePeriod    = 20 * tuneInterval // after their start
)

// GCTuner adjusts the GC percentage of a worker to what the worker does.
type GCTuner struct {
	failover   chan struct{} // gets a value when what another node held is about to come here
	started    atomic.Int64  // new websockets, since the last look
	denseUntil time.Time
}

// NewGCTuner returns a GCTuner, which acts while Run goes on.
func NewGCTuner() *GCTuner { return &GCTuner{failover: make(chan struct{}, 1)} }

// Observe takes a cluster event, without blocking.
func (g *GCTuner) Observe(e cluster.Event) {
	switch {
	case e.Type == cluster.Started && e.Reason == cluster.ChangeNew && e.Key.Kind == "websocket":
		g.started.Add(1)
	case e.Type == cluster.NodeGone, e.Type == cluster.NodeLeaving:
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
	for {
		failingOver := false
		select {
		case <-ctx.Done():
			return
		case <-g.failover:
			failingOver = true
		case <-time.After(tuneInterval):
		}
		metrics.Read(read)
		now := read[0].Value.Uint64()
		if next := g.nextPercent(failingOver, now-before, read[1].Value.Uint64()); next != percent {
			percent = next
			debug.SetGCPercent(percent)
		}
		before = now
	}
}

// nextPercent is how much may gather until the next look, of what is in use.
func (g *GCTuner) nextPercent(failingOver bool, allocated, live uint64) int {
	if g.started.Swap(0) >= denseThreshold {
		g.denseUntil = time.Now().Add(densePeriod)
	}
	switch {
	case failingOver: // a takeover would be half over before it showed in what was made
		g.denseUntil = time.Time{}
		return gcPercentFor(busyHeadroom, live)
	case time.Now().Before(g.denseUntil):
		return denseGCPercent
	}
	return gcPercentFor(allocated, live)
}

// gcPercentFor is how much may gather, of what is in use, when so many bytes were made since the last look.
func gcPercentFor(allocated, live uint64) int {
	if allocated <= lowAllocation {
		return normalGCPercent
	}
	return int(min(max(busyHeadroom*100/max(live, 1), normalGCPercent), maxGCPercent))
}

// WorkerEnv returns an environment in which Go's runtime takes less memory than usual, where the operator hasn't said
// otherwise.
//
// A node keeps what it knows and the connections that it holds, and makes little garbage beside them, so it pays with
// memory for what would spare it little time: garbage may come to half of what is in use, instead of as much. And
// goroutines begin with the smallest of stacks, not with one as large as others have needed lately: that would be twice
// the size for thousands that only wait. What a profile of memory needs is kept only where somebody can ask for it.
func WorkerEnv(env []string, profiled bool) []string {
	if _, set := os.LookupEnv("GOGC"); !set {
		env = append(env, "GOGC="+strconv.Itoa(normalGCPercent))
	}
	debug := "adaptivestackstart=0,"
	if !profiled {
		debug += "memprofilerate=0,"
	}
	return append(env, "GODEBUG="+debug+os.Getenv("GODEBUG")) // the last word counts, in both
}

// PostponeGC turns garbage collection off for a quarter of a second, so that a short run needs none. Nothing else may
// set the GC percentage meanwhile.
func PostponeGC() {
	percent := debug.SetGCPercent(-1)
	time.AfterFunc(250*time.Millisecond, func() { debug.SetGCPercent(percent) })
}

// burstQuietPeriod is how long no resource must have started, connected or stopped before a burst counts as over.
const burstQuietPeriod = 5 * time.Second

// Burst notices when many resources have started, connected or stopped, and gives the memory that this took back to the
// system once it is over. Go keeps it for later use, for minutes; but a node that has taken over thousands of
// connections and now only holds them needs a fraction of what opening them took, and what runs beside it on the
// machine may need the rest.
type Burst struct {
	changes atomic.Int64 // resources started, connected or stopped
}

// Observe takes a cluster event. It doesn't block and may be called concurrently.
func (b *Burst) Observe(e cluster.Event) {
	if e.Type == cluster.Started || e.Type == cluster.Stopped {
		b.changes.Add(1)
	}
}

// Count counts one more change, such as an attempt to connect.
func (b *Burst) Count() { b.changes.Add(1) }

// Run gives memory back after each burst until ctx ends, then returns nil.
func (b *Burst) Run(ctx context.Context) error {
	const minChanges = 100
	ticker := time.NewTicker(burstQuietPeriod)
	defer ticker.Stop()
	returned, last := int64(-minChanges), int64(0) // changes when memory was last given back, and at the last look; the start is a burst, too
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		now := b.changes.Load()
		if now == last && now-returned >= minChanges {
			Shrink()
			returned = now
		}
		last = now
	}
}
