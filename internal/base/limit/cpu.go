package limit

import (
	"context"
	"runtime"
	"runtime/metrics"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
)

const (
	// LongCPUWait is the wait for the CPU from which a node lacks CPU time. A renewal has about eight steps that may each
	// wait, and four seconds under the default TTL.
	LongCPUWait = 500 * time.Millisecond
	// shortageLength is how long one such wait counts.
	shortageLength = 3 * time.Second
	// maxReadingAge is the age from which a question about the CPU causes a new reading.
	maxReadingAge = 100 * time.Millisecond
	// minLate is how many late goroutines show an overload. A pause of the process makes a few late too.
	minLate = 4
	// maxBaselineAge is the age beyond which a baseline is too old to say when goroutines were late. A node that only
	// takes locks has no regular readings.
	maxBaselineAge = time.Minute
	// heldStartInterval is the time between two starts on an overloaded node. They don't stop altogether, because the
	// cause may be another part of the program, and may never end.
	heldStartInterval = time.Second
)

// A read that times out on an overloaded node gets Overtime, up to MaxOvertimes times. Its data may have arrived
// unnoticed, and a reconnect would add to the load.
const (
	Overtime     = 5 * time.Second
	MaxOvertimes = 12
)

// CPU knows whether a node lacks CPU time, from how long work waits in the process's run queue and for its Pacers. A
// node has one, across its terms. It is safe for concurrent use. A nil *CPU lacks nothing.
type CPU struct {
	turnstile *turnstile
	countLate func() uint64

	// These times are results of turnstile.readClock.
	readAt, shortUntil, overloadedUntil atomic.Int64

	reading    sync.Mutex
	baseline   uint64 // an earlier result of countLate
	baselineAt int64

	firstHeld [startSteps]chan struct{} // each has a token while a run is the first of its step in AwaitStart
}

// StartStep is a costly step of a run's start. Each has its own queue, so that a run which has passed one doesn't wait
// behind those that haven't.
type StartStep int

// The steps that an overloaded node holds back.
const (
	FirstConnection StartStep = iota
	FirstLogin
	FirstBackgroundRefresh
	startSteps
)

// NewCPU returns the CPU of a node. countLate is CountLateGoroutines, or nil for a node in virtual time.
func NewCPU(countLate func() uint64) *CPU {
	if countLate == nil {
		countLate = func() uint64 { return 0 }
	}
	c := &CPU{turnstile: newTurnstile(runtime.GOMAXPROCS(0)), countLate: countLate, baseline: countLate()}
	for step := range c.firstHeld {
		c.firstHeld[step] = make(chan struct{}, 1)
	}
	return c
}

// lateAtTurnstiles counts the readings that have found an occasional caller waiting for LongCPUWait.
var lateAtTurnstiles atomic.Uint64

// CountLateGoroutines returns how often a goroutine of this process has waited for LongCPUWait, in the run queue or at a
// turnstile. The runtime measures one wait in eight.
func CountLateGoroutines() (n uint64) {
	sample := []metrics.Sample{{Name: "/sched/latencies:seconds"}}
	metrics.Read(sample)
	waits := sample[0].Value.Float64Histogram()
	for i, count := range waits.Counts {
		if waits.Buckets[i] >= LongCPUWait.Seconds() {
			n += count
		}
	}
	return n + lateAtTurnstiles.Load()
}

// Bind returns a child of ctx in which FindCPU finds c, also after WithBrake.
func (c *CPU) Bind(ctx context.Context) context.Context {
	//nolint:forbidigo // it passes through cluster.Loop.Run and every runner
	return context.WithValue(ctx, processorKey{}, &Processor{cores: unlimited.cores, brake: unlimited.brake, cpu: c})
}

// FindCPU returns the CPU of the node on which the work of ctx runs, or nil outside a node.
func FindCPU(ctx context.Context) *CPU { return FindProcessor(ctx).cpu }

// IsShort reports whether any work has just waited long for the CPU, if only the backlogs of busy runs.
func (c *CPU) IsShort() bool { return c != nil && c.takeReading() < c.shortUntil.Load() }

// IsOverloaded reports whether other work than those backlogs has just waited long, such as deliveries or renewals.
func (c *CPU) IsOverloaded() bool { return c != nil && c.takeReading() < c.overloadedUntil.Load() }

// takeReading looks for long waits, unless it has just done so, and returns the time. The caller does that itself,
// because a goroutine for the purpose would be late exactly when it matters. Other callers get the previous answer
// meanwhile: the node's loop must not wait for a reader that has lost the CPU.
func (c *CPU) takeReading() (now int64) {
	now = int64(c.turnstile.readClock())
	if now-c.readAt.Load() < int64(maxReadingAge) || !c.reading.TryLock() {
		return now
	}
	defer c.reading.Unlock()
	occasional, busy := c.turnstile.measureWaits()
	if occasional >= LongCPUWait {
		lateAtTurnstiles.Add(1)
	}
	isOverloaded := c.findLateGoroutines(now) || occasional >= LongCPUWait
	if isOverloaded {
		c.overloadedUntil.Store(now + int64(shortageLength))
	}
	if isOverloaded || busy >= LongCPUWait {
		c.shortUntil.Store(now + int64(shortageLength))
	}
	c.readAt.Store(now)
	return now
}

// findLateGoroutines reports whether minLate more goroutines have been late in the last few seconds. The caller holds
// c.reading.
func (c *CPU) findLateGoroutines(now int64) bool {
	late, age := c.countLate(), time.Duration(now-c.baselineAt)
	found := late-c.baseline >= minLate
	if found || age >= shortageLength {
		c.baseline, c.baselineAt = late, now
	}
	return found && age <= maxBaselineAge
}

// AwaitStart holds a step back while the node is overloaded, because its run would add to the load for good. It returns
// early if ctx ends. isExempt means that the run is the one of its heldStartInterval that may take the step anyway.
func (c *CPU) AwaitStart(ctx context.Context, step StartStep) (isExempt bool) {
	if !c.IsOverloaded() {
		return false
	}
	defer Pause(ctx)()
	select {
	case c.firstHeld[step] <- struct{}{}:
		defer func() { <-c.firstHeld[step] }()
	case <-ctx.Done():
		return false
	}
	c.turnstile.pass(ctx, false)
	return c.IsOverloaded() && times.Sleep(ctx, heldStartInterval) == nil
}
