package pull

import (
	"context"
	"sync"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/resources"
)

// hostLimiter enforces host_limit.concurrency. It is a FIFO semaphore for each host group.
type hostLimiter struct {
	mu     sync.Mutex
	groups map[string]*hostGroup // only groups with a request in flight or waiting
}

// hostGroup is the semaphore of one group. Its resources may configure different capacities, so each waiter's value is
// its own capacity.
type hostGroup struct {
	inFlight int
	queue    limit.Queue[int]
}

// acquire blocks until the caller is first in the queue and fewer than capacity requests of the group are in flight. If
// ctx ends first, it returns the cause. The caller must call release when its request has ended.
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
	if !h.cancel(group, w) { // the slot was granted concurrently
		release()
	}
	return nil, resources.Cause(ctx)
}

// grantSlots admits waiters in order until one does not fit, and deletes the group if it is idle. The caller must hold
// h.mu.
func (h *hostLimiter) grantSlots(group string, g *hostGroup) {
	for w := g.queue.Front(); w != nil && g.inFlight < w.Value; w = g.queue.Front() {
		g.queue.Grant()
		g.inFlight++
	}
	if g.inFlight == 0 && g.queue.Len() == 0 {
		delete(h.groups, group)
	}
}

// release frees one slot of group.
func (h *hostLimiter) release(group string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	g := h.groups[group]
	g.inFlight--
	h.grantSlots(group, g)
}

// cancel removes w from the queue. It returns false if w has already been granted a slot.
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
