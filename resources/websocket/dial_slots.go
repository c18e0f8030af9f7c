package websocket

import (
	"context"
	"runtime"
	"sync"

	"github.com/drm-cluster/drm/internal/limit"
)

// dialSlots bound how many connections use the processor at once while they are being made; any number may wait for the
// network. When thousands are opened together, as after the loss of a node, everything else would have to wait behind
// them: on a busy machine even the renewal of leases, for seconds. A connection that has begun goes before new ones, so
// that it is done in time, and before the next one takes memory.
type dialSlots struct {
	mu        sync.Mutex
	free      int // free slots; below 0 when some went on without one
	reserved  int // so many of them no new connection gets, so that one that has begun seldom waits
	started   limit.Queue[struct{}]
	unstarted limit.Queue[struct{}]
}

func newDialSlots() *dialSlots {
	cores := runtime.GOMAXPROCS(0)
	return &dialSlots{free: 4 * cores, reserved: 3 * cores}
}

// slotTicket is a place in a line for a slot.
type slotTicket struct {
	waiter   *limit.Waiter[struct{}] // nil: there was a slot at once
	canceled <-chan struct{}         // of the context
}

// wait returns when there is a slot, or the context has ended. It needs next to no stack.
func (t slotTicket) wait() {
	if t.waiter != nil {
		select {
		case <-t.waiter.Ready():
		case <-t.canceled:
		}
	}
}

// enqueueNew is for a connection that has not begun. Thousands wait with such tickets, before they take any memory.
func (s *dialSlots) enqueueNew(ctx context.Context) slotTicket { return s.enqueue(ctx, &s.unstarted) }

// admitNew says that the wait for such a ticket is over.
func (s *dialSlots) admitNew(t slotTicket) {
	s.finishWait(t, &s.unstarted)
	s.release()
}

// withSlot calls f, which uses the processor, once there is a slot or ctx has ended.
func (s *dialSlots) withSlot(ctx context.Context, f func()) {
	s.acquire(ctx)
	defer s.release()
	f()
}

// withoutSlot calls f, which waits for others, from within work, and lends its slot out meanwhile.
func (s *dialSlots) withoutSlot(ctx context.Context, f func()) {
	s.release()
	defer s.acquire(ctx)
	f()
}

func (s *dialSlots) acquire(ctx context.Context) {
	t := s.enqueue(ctx, &s.started)
	t.wait()
	s.finishWait(t, &s.started)
}

func (s *dialSlots) enqueue(ctx context.Context, queue *limit.Queue[struct{}]) slotTicket {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.free > s.reserved || s.free > 0 && queue == &s.started { // so nobody waits in that line
		s.free--
		return slotTicket{}
	}
	w := limit.NewWaiter(struct{}{})
	queue.Push(w)
	return slotTicket{w, ctx.Done()}
}

// finishWait ends a wait. Who is to stop, and has not been called, goes on without a slot.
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

// grantFree gives out the free slots. The caller has locked.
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
