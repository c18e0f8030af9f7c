package limit

import (
	"context"
	"errors"
	"sync"
	"time"
)

const (
	// minSize is the number of attempts that may always be in flight.
	minSize = 16
	// maxQueueing is how long attempts may queue at a server, unless a quarter of their timeout is less.
	maxQueueing = 2 * time.Second
	// maxGrowth limits a window to this multiple of the attempts that the server has completed in one round trip.
	maxGrowth = 8
)

// ErrSkipped is the error of an attempt that was not made, because two rounds of attempts before it have timed out or
// failed late. A dead server would otherwise be reported for only minSize resources in each timeout.
var ErrSkipped = errors.New("not attempted, because this node's other attempts at the server time out or fail")

// ErrSlow matches the errors of a condition in which nothing has failed, and work only waits.
var ErrSlow = errors.New("slow")

// Window limits the attempts in flight to one server, so that they queue there for about maxQueueing at most. It is
// safe for concurrent use.
//
// The size follows from Little's law. If an attempt takes 1 s, and the server completes 30 in that time, and the
// fastest has taken 0.1 s, then 30/s × (0.1 s + 2 s) = 63 may be in flight. A server that completes all 63 in 0.3 s,
// because it is only far away, gets 210/s × (0.3 s + 2 s) = 483 next.
type Window struct {
	initial, maximum int

	mu                sync.Mutex
	size              int
	inFlight          int          // turns that are granted and not released
	regular, deferred Queue[*Turn] // see Attempt.Deferred
	newest            *Turn        // the end of the list of turns that have begun and not ended

	successes   int
	fastest     time.Duration // latency, since the window was last idle or at minSize; 0 if unknown
	promptAt    time.Time     // when the newest attempt began that has succeeded within its target
	silentSince time.Time     // when the first attempt failed late since the server last responded; zero if none has
}

// NewWindow returns a Window with the given initial size, which never grows beyond maximum.
func NewWindow(initial, maximum int) *Window {
	return &Window{initial: initial, maximum: maximum, size: initial}
}

// Size returns how many attempts may be in flight.
func (w *Window) Size() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.size
}

// Track begins the Turn of an attempt that the caller has admitted itself, by Size. Its timeout is the Timeout of ctx.
// Without one, Track returns nil.
func (w *Window) Track(ctx context.Context) *Turn {
	timeout := findTimeout(ctx)
	if timeout == nil {
		return nil
	}
	t := &Turn{window: w, Attempt: Attempt{Timeout: timeout.length}}
	w.mu.Lock()
	w.inFlight++
	w.mu.Unlock()
	t.Begin(ctx)
	return t
}

// await waits until t is granted. If it has to wait, it pauses the timeouts of ctx and calls its wait observer.
func (w *Window) await(ctx context.Context, t *Turn) error {
	w.mu.Lock()
	if w.inFlight < w.size { // implies that the queues are empty
		w.inFlight++
		w.mu.Unlock()
		return nil
	}
	queue, waiter := &w.regular, NewWaiter(t)
	if t.Deferred {
		queue = &w.deferred
	}
	queue.Push(waiter)
	w.mu.Unlock()
	defer Pause(ctx)()
	if observe, ok := ctx.Value(observerKey{}).(func(bool)); ok {
		observe(true)
		defer observe(false)
	}
	select {
	case <-waiter.Ready():
		return t.refusal
	case <-ctx.Done():
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if !queue.Remove(waiter) && t.refusal == nil {
		w.release(t)
	}
	return context.Cause(ctx)
}

type observerKey struct{}

// WithWaitObserver returns a child of ctx. Work under it calls observe when it begins and ends a wait at a Window.
func WithWaitObserver(ctx context.Context, observe func(waiting bool)) context.Context {
	return context.WithValue(ctx, observerKey{}, observe)
}

// release frees the place of t, if it still has one, and grants the free places. The caller holds w.mu.
func (w *Window) release(t *Turn) {
	if !t.released {
		t.released = true
		w.inFlight--
	}
	for _, queue := range [...]*Queue[*Turn]{&w.regular, &w.deferred} {
		for ; queue.Len() > 0 && w.inFlight < w.size; w.inFlight++ {
			queue.Grant()
		}
	}
}

// findTarget returns the latency up to which an attempt counts as prompt. That is at most three quarters of its
// timeout. The caller holds w.mu.
func (w *Window) findTarget(t *Turn) time.Duration {
	return min(w.fastest, t.Timeout/2) + min(maxQueueing, t.Timeout/4)
}

// recordSuccess adapts the size to an attempt that the server has completed now. The caller holds w.mu.
func (w *Window) recordSuccess(t *Turn) {
	took := max(time.Since(t.began), time.Microsecond)
	// At minSize, no queue of this node's making explains the latency.
	if w.fastest == 0 || took < w.fastest || w.size == minSize {
		w.fastest = took
	}
	w.successes++
	w.silentSince = time.Time{}
	if took > w.findTarget(t) {
		w.shrink(t, took)
		return
	}
	if t.began.After(w.promptAt) {
		w.promptAt = t.began
	}
	proven := maxGrowth * (w.successes - t.successesBefore)
	if w.size < w.initial || w.inFlight > w.size/2 { // attempts that hang may fill most of the window
		proven = max(proven, w.size+1)
	}
	w.size = max(w.size, min(w.fitSize(t, took), proven, w.maximum))
}

// fitSize returns the size at which attempts would take their target, at the rate of successes since t began. The
// caller holds w.mu.
func (w *Window) fitSize(t *Turn, took time.Duration) int {
	return int(min(float64(w.successes-t.successesBefore)*float64(w.findTarget(t))/float64(took), float64(w.maximum)))
}

// shrink adapts the size to an attempt that has taken longer than its target. If a later attempt was prompt, the server
// has no queue, and is slow only for some requests. The caller holds w.mu.
func (w *Window) shrink(t *Turn, took time.Duration) {
	if !w.promptAt.After(t.began) {
		w.size = max(minSize, min(w.size, w.fitSize(t, took)))
	}
}

// recordFailure adapts the size to an attempt that has failed now, and releases it. When a second round of attempts
// fails late without any response in between, the waiters fail with ErrSkipped. The caller holds w.mu.
func (w *Window) recordFailure(t *Turn) {
	took := time.Since(t.began)
	late, isSecondRound := took > w.findTarget(t), !w.silentSince.IsZero() && !t.began.Before(w.silentSince)
	if late {
		w.shrink(t, took)
	} else { // a server that was down may return slower than it was
		w.size, w.silentSince = min(w.size, w.initial), time.Time{}
	}
	if late && w.silentSince.IsZero() {
		w.silentSince = time.Now()
	}
	w.release(t)
	if !late || !isSecondRound {
		return
	}
	for _, queue := range [...]*Queue[*Turn]{&w.regular, &w.deferred} {
		for queue.Len() > 0 {
			queue.Front().Value.refusal = ErrSkipped
			queue.Grant()
		}
	}
}
