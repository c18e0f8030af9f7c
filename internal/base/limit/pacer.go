package limit

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
)

// Go's scheduler has no priorities, and gives each runnable goroutine 10 ms. Behind 1,000 busy connections, each step of
// a lease renewal would wait for 10 s. Yielding only shortens that in proportion to the cost of a message. So on a
// congested node, the goroutines that handle messages leave the run queue, and pass a turnstile one after another:
//
//	Pace ─▶ turnstile: occasional callers first, then busy ones ─▶ a time slice ─▶ Pace …
//
// After each round, the turnstile lets all other runnable goroutines go first. However many wait in it, they delay the
// rest of the process no more than one busy goroutine for each core would.
//
// Whatever is woken for a resource, by the network or a timer, passes before it allocates. During a garbage collection,
// its first allocation must help the collector, which costs more than a message, and happens in the run queue.
const (
	// yieldInterval is how often a caller of Pace yields, to measure the run queue. The node is congested if that takes
	// longer than the interval, and until the turnstile is empty.
	yieldInterval = 20 * time.Millisecond
	// timeSlice is how long a caller continues after it has passed. It is long enough for its sink to get a batch.
	timeSlice = 500 * time.Microsecond
	// roundLength is the time after which the turnstile yields. A caller that returns within it counts as busy.
	roundLength = 10 * time.Millisecond
)

// Pacer keeps the messages of one run from starving the node's renewals and the other runs. It is safe for concurrent
// use. The zero value never waits.
type Pacer struct {
	turnstile *turnstile
	passedAt  atomic.Int64 // a result of turnstile.readClock, or 0
}

// NewPacer returns a Pacer on the node of ctx. Outside a node, it returns the zero value.
func NewPacer(ctx context.Context) Pacer {
	if c := FindCPU(ctx); c != nil {
		return Pacer{turnstile: c.turnstile}
	}
	return Pacer{}
}

// Pace is called once for each message. On a congested node it may wait, at most until ctx ends, so check the claim
// afterwards. Otherwise it costs a reading of the clock.
func (p *Pacer) Pace(ctx context.Context) {
	t := p.turnstile
	if t == nil {
		return
	}
	now := t.readClock()
	if since := now - time.Duration(p.passedAt.Load()); since >= timeSlice && t.isCongested(now) {
		t.pass(ctx, since < roundLength)
		p.passedAt.Store(int64(t.readClock()))
	}
}

// PaceStep is Pacer.Pace for a single step, such as a delivery. It goes before the messages of busy runs.
func PaceStep(ctx context.Context) {
	p := NewPacer(ctx)
	p.Pace(ctx)
}

// AfterFunc is time.AfterFunc for a timer that every resource may have. It calls PaceStep before f.
func AfterFunc(ctx context.Context, d time.Duration, f func()) *time.Timer {
	return time.AfterFunc(d, func() {
		PaceStep(ctx)
		f()
	})
}

// CallAfter is time.AfterFunc for a short limit on work that may be waiting for the CPU, such as the last delivery of a
// run. It counts the time in steps, each of which waits for its turn as that work does, so the limit lasts longer on a
// congested node. f is not called if ctx ends first, or if stop is called.
func CallAfter(ctx context.Context, length time.Duration, f func()) (stop func()) {
	const steps = 10
	ctx, stop = context.WithCancel(ctx)
	go func() {
		for range steps {
			if times.Sleep(ctx, length/steps) != nil {
				return
			}
			PaceStep(ctx)
		}
		f()
	}()
	return stop
}

// turnstile is where the Pacers of one node wait. A caller passes by taking one of its places, and hands that to the
// next caller as soon as it runs.
type turnstile struct {
	origin   time.Time
	places   int32
	probedAt atomic.Int64 // a result of readClock
	probing  atomic.Bool

	mu               sync.Mutex
	taken            atomic.Int32 // places; changed under mu
	occasional, busy Queue[passage]
	// spare has waiters for reuse. During a garbage collection, a caller that allocated one would first have to help the
	// collector, and thousands would do that in the run queue.
	spare Queue[passage]
}

// passage describes a caller that waits in a turnstile. Its times are results of readClock.
type passage struct {
	queuedAt time.Duration
	roundEnd time.Duration // of the place that it was granted
}

func newTurnstile(places int) *turnstile {
	return &turnstile{origin: time.Now(), places: int32(places)}
}

func (t *turnstile) readClock() time.Duration { return time.Since(t.origin) }

// isCongested reports whether a caller must pass. If a probe is due, the caller makes it.
func (t *turnstile) isCongested(now time.Duration) bool {
	switch {
	case t.taken.Load() > 0:
		return true
	case now-time.Duration(t.probedAt.Load()) < yieldInterval:
		return false
	case t.probing.Swap(true):
		return true
	}
	t.probedAt.Store(int64(now))
	runtime.Gosched()
	t.probedAt.Store(int64(t.readClock())) // after a long yield, the next message would otherwise probe again
	t.probing.Store(false)
	return false
}

// pass waits for a place or the end of ctx, yields if the round of that place is over, and hands the place on.
func (t *turnstile) pass(ctx context.Context, isBusy bool) {
	queue := &t.occasional
	if isBusy {
		queue = &t.busy
	}
	roundEnd, granted := t.takePlace(ctx, queue)
	if !granted {
		runtime.Gosched() // thousands of runs may be stopping
		return
	}
	if t.readClock() < roundEnd {
		t.handOn(roundEnd, &t.occasional, &t.busy)
		return
	}
	runtime.Gosched()
	if roundEnd = t.readClock() + roundLength; isBusy {
		t.handOn(roundEnd, &t.occasional, &t.busy)
	} else {
		t.handOn(roundEnd, &t.busy, &t.occasional) // so that neither queue starves
	}
}

// takePlace waits in queue until it gets a place or ctx ends. The round of a place that was free is over.
func (t *turnstile) takePlace(ctx context.Context, queue *Queue[passage]) (roundEnd time.Duration, granted bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.taken.Load() < t.places {
		t.taken.Add(1)
		return 0, true
	}
	w := t.spare.Back()
	if w == nil {
		w = NewWaiter(passage{})
	}
	t.spare.Remove(w)
	defer t.spare.Push(w)
	w.Value.queuedAt = t.readClock()
	queue.Push(w)
	t.mu.Unlock()
	select {
	case <-w.Ready():
	case <-ctx.Done():
	}
	t.mu.Lock()
	return w.Value.roundEnd, !queue.Remove(w)
}

// handOn grants the caller's place to the first of queues that has a waiter, or frees it.
func (t *turnstile) handOn(roundEnd time.Duration, queues ...*Queue[passage]) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, queue := range queues {
		if w := queue.Front(); w != nil {
			w.Value.roundEnd = roundEnd
			queue.Grant()
			return
		}
	}
	t.taken.Add(-1)
}

// measureWaits returns how long the first caller of each queue has waited.
func (t *turnstile) measureWaits() (occasional, busy time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	measure := func(queue *Queue[passage]) time.Duration {
		if w := queue.Front(); w != nil {
			return t.readClock() - w.Value.queuedAt
		}
		return 0
	}
	return measure(&t.occasional), measure(&t.busy)
}
