package trim

import (
	"context"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
)

const (
	// A value is used for this many times as long as its read took. A busy log is always at its budget, so the first
	// factor bounds what the Gate costs a healthy cluster.
	routineCostFactor, urgentCostFactor = 100, 20
	// A caller waits up to maxRoutineWait for a routine read that it has started, if the last took less than quickCost.
	maxRoutineWait, quickCost = 100 * time.Millisecond, 5 * time.Millisecond
	// readingTimeout limits a read.
	readingTimeout = time.Minute
)

// reading caches a value that is read on demand, by one goroutine at a time. The read outlives its caller, because that
// of 20,000 webhooks may take longer than a publisher waits. It is safe for concurrent use.
type reading[T any] struct {
	read    func(ctx context.Context, last T) T
	minAge  time.Duration // a value is used at least this long
	maxCost time.Duration // the most that a read counts as having taken, so that one stall freezes no value

	mu      sync.Mutex
	value   T
	readAt  time.Time
	cost    time.Duration
	pending chan struct{} // closed when the read in progress has ended; nil if there is none
}

// getValue returns the value, and reads it again if it is old. An urgent caller accepts less age, and waits for the
// read until ctx ends.
func (r *reading[T]) getValue(ctx context.Context, isUrgent bool) T {
	factor := time.Duration(routineCostFactor)
	if isUrgent {
		factor = urgentCostFactor
	}
	r.mu.Lock()
	begins := r.pending == nil && ctx.Err() == nil && time.Since(r.readAt) >= max(r.minAge, factor*r.cost)
	if begins {
		r.pending = make(chan struct{})
		go r.refresh()
	}
	value, pending, waits := r.value, r.pending, isUrgent || begins && r.cost < quickCost
	r.mu.Unlock()
	if pending == nil || !waits {
		return value
	}
	var timeout <-chan time.Time
	if !isUrgent {
		timeout = time.After(maxRoutineWait)
	}
	select {
	case <-pending:
	case <-timeout:
	case <-ctx.Done():
	}
	return r.getLast()
}

// expire makes the next getValue read again.
func (r *reading[T]) expire() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.readAt = time.Time{}
}

func (r *reading[T]) getLast() T {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.value
}

func (r *reading[T]) refresh() {
	ctx, cancel := limit.WithTimeout(context.Background(), readingTimeout, nil).FixDeadline()
	defer cancel()
	began := time.Now()
	value := r.read(ctx, r.getLast())
	r.mu.Lock()
	defer r.mu.Unlock()
	close(r.pending)
	r.value, r.readAt, r.cost, r.pending = value, time.Now(), min(time.Since(began), r.maxCost), nil
}
