package pull

import (
	"context"
	"sync"

	"github.com/drm-cluster/drm/internal/limit"
	"github.com/drm-cluster/drm/resources"
)

// hostLimiter let requests to one group of hosts go in turns, in the order of asking.
type hostLimiter struct {
	mu     sync.Mutex
	groups map[string]*hostGroup // those that somebody is at, or waits for
}

// hostGroup is one group. The resources of a group may differ in how many they allow at a time, themselves included: that is
// what a turn wants.
type hostGroup struct {
	inFlight int
	queue    limit.Queue[int]
}

// acquire returns when it is the caller's turn, or with the cause when ctx ends before that. leave must be called in the
// end.
func (h *hostLimiter) acquire(ctx context.Context, group string, capacity int) (release func(), err error) {
	h.mu.Lock()
	g := h.groups[group]
	if g == nil {
		g = &hostGroup{}
		h.groups[group] = g
	}
	w := limit.NewWaiter(capacity)
	g.queue.Push(w)
	h.grantSlots(group, g)
	h.mu.Unlock()
	release = func() { h.release(group) }
	select {
	case <-w.Ready():
		return release, nil
	case <-ctx.Done():
	}
	if !h.cancel(group, w) { // its turn has come meanwhile
		release()
	}
	return nil, resources.Cause(ctx)
}

// grantSlots lets those at the head of the line go for whom there is room. The caller has the lock.
func (h *hostLimiter) grantSlots(group string, g *hostGroup) {
	for w := g.queue.Front(); w != nil && g.inFlight < w.Value; w = g.queue.Front() {
		g.queue.Grant()
		g.inFlight++
	}
	if g.inFlight == 0 && g.queue.Len() == 0 {
		delete(h.groups, group)
	}
}

func (h *hostLimiter) release(group string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	g := h.groups[group]
	g.inFlight--
	h.grantSlots(group, g)
}

// cancel takes a turn out of the line; false if it isn't in it any more.
func (h *hostLimiter) cancel(group string, w *limit.Waiter[int]) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	g := h.groups[group]
	if g == nil || !g.queue.Remove(w) {
		return false
	}
	h.grantSlots(group, g)
	return true
}
