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
	mu    sync.Mutex
	free  int // free slots; below 0 when some went on without one
	kept  int // so many of them no new connection gets, so that one that has begun seldom waits
	begun limit.Queue[struct{}]
	fresh limit.Queue[struct{}]
}

func newDialSlots() *dialSlots {
	cores := runtime.GOMAXPROCS(0)
	return &dialSlots{free: 4 * cores, kept: 3 * cores}
}

// ticket is a place in a line for a slot.
type ticket struct {
	turn *limit.Waiter[struct{}] // nil: there was a slot at once
	end  <-chan struct{}         // of the context
}

// wait returns when there is a slot, or the context has ended. It needs next to no stack.
func (t ticket) wait() {
	if t.turn != nil {
		select {
		case <-t.turn.Ready():
		case <-t.end:
		}
	}
}

// lineUp is for a connection that has not begun. Thousands wait with such tickets, before they take any memory.
func (s *dialSlots) lineUp(ctx context.Context) ticket { return s.join(ctx, &s.fresh) }

// begin says that the wait for such a ticket is over.
func (s *dialSlots) begin(t ticket) {
	s.use(t, &s.fresh)
	s.leave()
}

// work calls f, which uses the processor, once there is a slot or ctx has ended.
func (s *dialSlots) work(ctx context.Context, f func()) {
	s.take(ctx)
	defer s.leave()
	f()
}

// wait calls f, which waits for others, from within work, and lends its slot out meanwhile.
func (s *dialSlots) wait(ctx context.Context, f func()) {
	s.leave()
	defer s.take(ctx)
	f()
}

func (s *dialSlots) take(ctx context.Context) {
	t := s.join(ctx, &s.begun)
	t.wait()
	s.use(t, &s.begun)
}

func (s *dialSlots) join(ctx context.Context, line *limit.Queue[struct{}]) ticket {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.free > s.kept || s.free > 0 && line == &s.begun { // so nobody waits in that line
		s.free--
		return ticket{}
	}
	w := limit.NewWaiter(struct{}{})
	line.Push(w)
	return ticket{w, ctx.Done()}
}

// use ends a wait. Who is to stop, and has not been called, goes on without a slot.
func (s *dialSlots) use(t ticket, line *limit.Queue[struct{}]) {
	select {
	case <-t.end:
	default:
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if line.Remove(t.turn) {
		s.free--
	}
}

func (s *dialSlots) leave() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.free++
	s.assign()
}

// assign gives out the free slots. The caller has locked.
func (s *dialSlots) assign() {
	for s.free > 0 {
		line := &s.begun
		if line.Len() == 0 && s.free > s.kept {
			line = &s.fresh
		}
		if line.Len() == 0 {
			return
		}
		line.Grant()
		s.free--
	}
}
