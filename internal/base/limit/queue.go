package limit

// Queue is a FIFO queue of waiters. The zero value is an empty queue.
//
// A limiter adds a waiter with Push, inspects the oldest one with Front, and admits it with Grant. A caller that stops
// waiting calls Remove, which also resolves the race between cancellation and a grant.
//
// A Queue has no lock of its own. The mutex that guards the limiter's capacity must guard the queue too.
//
// Each operation takes constant time, because tens of thousands of waiters leave together when a node is fenced.
type Queue[T any] struct {
	front, back *Waiter[T]
	length      int
}

// Waiter is an entry of a Queue. It needs no goroutine, and may be pushed again after it has left the queue.
type Waiter[T any] struct {
	Value T // describes the request to the limiter, such as the number of slots wanted
	ready chan struct{}

	queue      *Queue[T] // nil unless it is queued
	prev, next *Waiter[T]
}

// NewWaiter returns a waiter that is not in any queue.
func NewWaiter[T any](value T) *Waiter[T] {
	return &Waiter[T]{Value: value, ready: make(chan struct{}, 1)}
}

// Ready returns the channel on which w is notified. Receiving from it does not require the limiter's mutex.
func (w *Waiter[T]) Ready() <-chan struct{} { return w.ready }

// Older returns the waiter before w in its queue, or nil.
func (w *Waiter[T]) Older() *Waiter[T] { return w.prev }

// Notify wakes w without removing it from its queue. It never blocks: pending notifications are coalesced into one.
func (w *Waiter[T]) Notify() {
	select {
	case w.ready <- struct{}{}:
	default:
	}
}

// Push adds w at the back of the queue.
func (q *Queue[T]) Push(w *Waiter[T]) {
	w.queue, w.prev = q, q.back
	if q.back == nil {
		q.front = w
	} else {
		q.back.next = w
	}
	q.back = w
	q.length++
}

// Len returns the number of waiters.
func (q *Queue[T]) Len() int { return q.length }

// Front returns the oldest waiter, or nil if the queue is empty.
func (q *Queue[T]) Front() *Waiter[T] { return q.front }

// Back returns the newest waiter, or nil if the queue is empty.
func (q *Queue[T]) Back() *Waiter[T] { return q.back }

// Grant removes the oldest waiter and notifies it. The queue must not be empty.
func (q *Queue[T]) Grant() { q.GrantTo(q.front) }

// GrantTo is Grant for any waiter of the queue.
func (q *Queue[T]) GrantTo(w *Waiter[T]) {
	q.Remove(w)
	w.Notify()
}

// Remove takes w out of the queue, discards its pending notification, and reports whether w was in the queue. If a
// canceled waiter was no longer queued, it has been granted, and the caller must release the capacity that it received.
func (q *Queue[T]) Remove(w *Waiter[T]) bool {
	select {
	case <-w.ready:
	default:
	}
	if w.queue != q {
		return false
	}
	if w.prev == nil {
		q.front = w.next
	} else {
		w.prev.next = w.next
	}
	if w.next == nil {
		q.back = w.prev
	} else {
		w.next.prev = w.prev
	}
	w.queue, w.prev, w.next = nil, nil, nil
	q.length--
	return true
}
