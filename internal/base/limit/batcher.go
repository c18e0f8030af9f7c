package limit

import (
	"context"
	"sync"
)

// Batcher lets concurrent callers share a request, and bounds the requests in flight. A lone caller doesn't wait for
// others: a batch grows only while it waits for a slot. A Batcher has no goroutine, and is safe for concurrent use.
type Batcher[Item, Result any] struct {
	maxItems int
	inFlight Slots

	mu   sync.Mutex
	open *batch[Item, Result] // still accepts items; nil if there is none
}

type batch[Item, Result any] struct {
	items  []Item
	result Result // set before done is closed
	done   chan struct{}
}

// NewBatcher returns a Batcher that makes up to maxInFlight requests at a time, each for up to maxItems.
func NewBatcher[Item, Result any](maxItems, maxInFlight int) *Batcher[Item, Result] {
	return &Batcher[Item, Result]{maxItems: maxItems, inFlight: NewSlots(maxInFlight)}
}

// Submit adds items, which must not be empty, to a batch. It returns the result of the batch, and the index that the
// first of items has in it.
//
// The caller at index 0 makes the request: its send is called with all items of the batch, once there is a slot or ctx
// has ended. No items are added after that, so the request begins after each caller's call. The other callers get the
// cause of their ctx if that ends first.
func (b *Batcher[Item, Result]) Submit(ctx context.Context, items []Item, send func([]Item) Result) (_ Result, index int, _ error) {
	joined, index := b.join(items)
	if index == 0 {
		defer close(joined.done)
		if release, err := b.inFlight.Acquire(ctx); err == nil {
			defer release()
		}
		b.seal(joined)
		joined.result = send(joined.items)
		return joined.result, 0, nil
	}
	select {
	case <-joined.done:
		return joined.result, index, nil
	case <-ctx.Done():
		return *new(Result), index, context.Cause(ctx)
	}
}

// Len returns the number of items in the batch that the next caller would join.
func (b *Batcher[Item, Result]) Len() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.open == nil {
		return 0
	}
	return len(b.open.items)
}

// join adds items to the open batch, or to a new one if they don't fit.
func (b *Batcher[Item, Result]) join(items []Item) (_ *batch[Item, Result], index int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.open == nil || len(b.open.items)+len(items) > b.maxItems {
		b.open = &batch[Item, Result]{done: make(chan struct{})}
	}
	index = len(b.open.items)
	b.open.items = append(b.open.items, items...)
	return b.open, index
}

// seal closes a batch to further items.
func (b *Batcher[Item, Result]) seal(full *batch[Item, Result]) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.open == full {
		b.open = nil
	}
}
