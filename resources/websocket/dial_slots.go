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

// admitNew waits until an attempt that has not started may begin, or ctx ends. Thousands can wait here before they
// allocate any memory.
func (s *dialSlots) admitNew(ctx context.Context) {
	s.acquire(ctx, &s.unstarted)
	s.release()
}

// withSlot calls the CPU-bound function f once a slot is acquired or ctx has ended.
func (s *dialSlots) withSlot(ctx context.Context, f func()) {
	s.acquire(ctx, &s.started)
	defer s.release()
	f()
}

// withoutSlot releases the caller's slot while it calls f, which waits for I/O. It must be called from within withSlot.
func (s *dialSlots) withoutSlot(ctx context.Context, f func()) {
	s.release()
	defer s.acquire(ctx, &s.started)
	f()
}

// acquire waits in queue for a slot, or until ctx ends. A canceled caller takes a slot on credit, so that its release
// balances.
func (s *dialSlots) acquire(ctx context.Context, queue *limit.Queue[struct{}]) {
	s.mu.Lock()
	if s.free > s.reserved || s.free > 0 && queue == &s.started { // implies that the queue is empty
		s.free--
		s.mu.Unlock()
		return
	}
	w := limit.NewWaiter(struct{}{})
	queue.Push(w)
	s.mu.Unlock()
	select {
	case <-w.Ready():
	case <-ctx.Done():
		s.mu.Lock()
		defer s.mu.Unlock()
		if queue.Remove(w) {
			s.free--
		}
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
