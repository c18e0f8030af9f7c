package websocket

import (
	"context"
	"runtime"
	"sync"

	"github.com/drm-cluster/drm/internal/base/limit"
)

// dialSlots is a semaphore that limits how many connection attempts use the CPU concurrently. Any number may wait for
// the network. Without it, thousands of attempts after the loss of a node would delay all other work, on a busy machine
// even lease renewals, by seconds. Started attempts have priority over new ones, so that they finish in time and before
// further ones allocate memory.
type dialSlots struct {
	mu        sync.Mutex
	free      int // negative if canceled callers have continued without a slot
	reserved  int // slots that new attempts may not take, so that started ones rarely wait
	started   limit.Queue[struct{}]
	unstarted limit.Queue[struct{}]
}

func newDialSlots() *dialSlots {
	cores := runtime.GOMAXPROCS(0)
	return &dialSlots{free: 4 * cores, reserved: 3 * cores}
}

// slotTicket is a place in a queue for a slot.
type slotTicket struct {
	waiter   *limit.Waiter[struct{}] // nil if a slot was free immediately
	canceled <-chan struct{}         // the context's Done channel
}

// wait blocks until the slot is granted or the context ends. It uses almost no stack.
func (t slotTicket) wait() {
	if t.waiter != nil {
		select {
		case <-t.waiter.Ready():
		case <-t.canceled:
		}
	}
}

// enqueueNew queues an attempt that has not started. Thousands can wait with such tickets before they allocate any
// memory.
func (s *dialSlots) enqueueNew(ctx context.Context) slotTicket { return s.enqueue(ctx, &s.unstarted) }

// admitNew ends the wait for a ticket from enqueueNew and releases its slot.
func (s *dialSlots) admitNew(t slotTicket) {
	s.finishWait(t, &s.unstarted)
	s.release()
}

// withSlot calls the CPU-bound function f once a slot is acquired or ctx has ended.
func (s *dialSlots) withSlot(ctx context.Context, f func()) {
	s.acquire(ctx)
	defer s.release()
	f()
}

// withoutSlot releases the caller's slot while it calls f, which waits for I/O. It must be called from within withSlot.
func (s *dialSlots) withoutSlot(ctx context.Context, f func()) {
	s.release()
	defer s.acquire(ctx)
	f()
}

// acquire waits for a slot with the priority of a started attempt, or until ctx ends.
func (s *dialSlots) acquire(ctx context.Context) {
	t := s.enqueue(ctx, &s.started)
	t.wait()
	s.finishWait(t, &s.started)
}

// enqueue takes a slot if one is available to queue, and otherwise adds a waiter to queue.
func (s *dialSlots) enqueue(ctx context.Context, queue *limit.Queue[struct{}]) slotTicket {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.free > s.reserved || s.free > 0 && queue == &s.started { // implies that the queue is empty
		s.free--
		return slotTicket{}
	}
	w := limit.NewWaiter(struct{}{})
	queue.Push(w)
	return slotTicket{w, ctx.Done()}
}

// finishWait completes the wait for t. A canceled caller that was not granted a slot takes one on credit, so that its
// release balances.
func (s *dialSlots) finishWait(t slotTicket, queue *limit.Queue[struct{}]) {
	select {
	case <-t.canceled:
	default:
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if queue.Remove(t.waiter) {
		s.free--
	}
}

func (s *dialSlots) release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.free++
	s.grantFree()
}

// grantFree grants the free slots to waiters, started attempts first. The caller holds s.mu.
func (s *dialSlots) grantFree() {
	for s.free > 0 {
		queue := &s.started
		if queue.Len() == 0 && s.free > s.reserved {
			queue = &s.unstarted
		}
		if queue.Len() == 0 {
			return
		}
		queue.Grant()
		s.free--
	}
}
