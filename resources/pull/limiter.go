package pull

import (
	"context"
	"sync"

	"github.com/drm-cluster/drm/internal/limit"
	"github.com/drm-cluster/drm/resources"
)

// hosts let requests to one group of hosts go in turns, in the order of asking.
type hosts struct {
	mu     sync.Mutex
	groups map[string]*host // those that somebody is at, or waits for
}

// host is one group. The resources of a group may differ in how many they allow at a time, themselves included: that is
// what a turn wants.
type host struct {
	busy int
	line limit.Queue[int]
}

// enter returns when it is the caller's turn, or with the cause when ctx ends before that. leave must be called in the
// end.
func (h *hosts) enter(ctx context.Context, group string, capacity int) (leave func(), err error) {
	h.mu.Lock()
	g := h.groups[group]
	if g == nil {
		g = &host{}
		h.groups[group] = g
	}
	t := limit.NewWaiter(capacity)
	g.line.Push(t)
	h.advance(group, g)
	h.mu.Unlock()
	leave = func() { h.leave(group) }
	select {
	case <-t.Ready():
		return leave, nil
	case <-ctx.Done():
	}
	if !h.withdraw(group, t) { // its turn has come meanwhile
		leave()
	}
	return nil, resources.Cause(ctx)
}

// advance lets those at the head of the line go for whom there is room. The caller has the lock.
func (h *hosts) advance(group string, g *host) {
	for t := g.line.Front(); t != nil && g.busy < t.Value; t = g.line.Front() {
		g.line.Grant()
		g.busy++
	}
	if g.busy == 0 && g.line.Len() == 0 {
		delete(h.groups, group)
	}
}

func (h *hosts) leave(group string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	g := h.groups[group]
	g.busy--
	h.advance(group, g)
}

// withdraw takes a turn out of the line; false if it isn't in it any more.
func (h *hosts) withdraw(group string, t *limit.Waiter[int]) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	g := h.groups[group]
	if g == nil || !g.line.Remove(t) {
		return false
	}
	h.advance(group, g)
	return true
}
