package limit

import (
	"context"
	"sync"
)

// Slots bounds how many operations are in progress. Waiters are admitted in order of arrival.
type Slots chan struct{}

// NewSlots returns n free slots.
func NewSlots(n int) Slots { return make(Slots, n) }

// Acquire waits for a slot, or returns the cause of ctx. release may be called repeatedly and concurrently.
func (s Slots) Acquire(ctx context.Context) (release func(), err error) {
	select {
	case s <- struct{}{}:
		return sync.OnceFunc(func() { <-s }), nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}
