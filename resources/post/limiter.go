package post

import (
	"context"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/resources"
)

const (
	// maxSlotsPerGrant is the most slots that one request is granted.
	maxSlotsPerGrant = 16
	// timeSlice is how long a caller may keep using its slots while other busy callers wait.
	timeSlice = 250 * time.Millisecond
	// A caller's first request overtakes busy callers that have waited for less than firstLead. A caller that was idle
	// gets idleLead, which is short because a busy caller's events may be delayed by that much.
	firstLead = time.Second
	idleLead  = 50 * time.Millisecond
)

// connLimiter shares the connection slots of one host among its callers. The caller that has waited longest is served
// next and gets all the slots that it requested together, so that the outcomes can be written in one batch.
type connLimiter struct {
	window *limit.Window // the number of slots: from firstConns up to maxConns, and fewer if requests queue at the host

	mu       sync.Mutex
	used     int
	priority limit.Queue[slotRequest] // new and previously idle callers
	regular  limit.Queue[slotRequest] // busy callers, which have recently had slots
}

func newConnLimiter() *connLimiter {
	return &connLimiter{window: limit.NewWindow(firstConns, maxConns)}
}

// slotRequest is a request for n connection slots.
type slotRequest struct {
	n          int
	lead       time.Duration // head start over the regular queue; 0 for a request in that queue
	queuedAt   time.Time
	holdsSlots bool // the caller has others already
}

type slotWaiter = limit.Waiter[slotRequest]

// queueFor returns the queue in which w waits.
func (c *connLimiter) queueFor(w *slotWaiter) *limit.Queue[slotRequest] {
	if w.Value.lead == 0 {
		return &c.regular
	}
	return &c.priority
}

// enqueue queues a request for slots. w is notified when they are granted, which may be before enqueue returns.
func (c *connLimiter) enqueue(w *slotWaiter) {
	c.mu.Lock()
	defer c.mu.Unlock()
	w.Value.queuedAt = time.Now()
	c.queueFor(w).Push(w)
	c.grantSlots()
}

// cancel withdraws the request of w, and releases its slots if they have already been granted.
func (c *connLimiter) cancel(w *slotWaiter) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.queueFor(w).Remove(w) {
		c.used -= w.Value.n
	}
	c.grantSlots()
}

// release frees n slots.
func (c *connLimiter) release(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.used -= n
	c.grantSlots()
}

// grantSlots grants requests in order until one does not fit. The caller must hold c.mu.
//
// Unless the window is fully open, its last quarter is kept for callers that hold no slot, and is granted one slot at a
// time. The requests of one webhook, whose URL hangs, then can't fill the window.
func (c *connLimiter) grantSlots() {
	for q := c.nextQueue(); q.Len() > 0; q = c.nextQueue() {
		size := c.window.Size()
		if shared := size - size/4 - c.used; size < maxConns {
			if shared <= 0 && q.Front().Value.holdsSlots {
				q = &c.priority
			}
			if q.Len() == 0 {
				return
			}
			q.Front().Value.n = max(1, min(q.Front().Value.n, shared))
		}
		n := q.Front().Value.n
		if c.used+n > size {
			return
		}
		c.used += n
		q.Grant()
	}
}

// nextQueue returns the queue to serve next: the priority queue, unless the oldest regular request is older than the
// oldest priority request by more than that request's lead.
func (c *connLimiter) nextQueue() *limit.Queue[slotRequest] {
	p, r := c.priority.Front(), c.regular.Front()
	if p == nil || r != nil && p.Value.queuedAt.Sub(r.Value.queuedAt) > p.Value.lead {
		return &c.regular
	}
	return &c.priority
}

// acquire blocks until one slot is granted. If ctx ends first, it returns the cause.
func (c *connLimiter) acquire(ctx context.Context) error {
	w := limit.NewWaiter(slotRequest{n: 1, lead: firstLead})
	c.enqueue(w)
	select {
	case <-w.Ready():
		return nil
	case <-ctx.Done():
		c.cancel(w)
		return resources.Cause(ctx)
	}
}

// shouldYield reports whether a caller that got its slots at grantedAt should release them to waiting callers.
func (c *connLimiter) shouldYield(grantedAt time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.priority.Len() > 0 || c.regular.Len() > 0 && time.Since(grantedAt) > timeSlice
}

// Places holds the connection slots that one caller has reserved for its target. It lets the caller prepare a request
// only when the request can be sent. A Places must be used by one goroutine only.
type Places struct {
	limiter   *connLimiter
	n         int
	grantedAt time.Time   // when slots were last granted
	yieldedAt time.Time   // when slots were last yielded to other callers
	waiter    *slotWaiter // reused for every request
	pending   bool        // a request has been made and its slots have not been counted
}

// Places returns an empty set of connection slots. Close it when no request is in flight any more.
func (p *Poster) Places() *Places { return newPlaces(p.limiter()) }

func newPlaces(c *connLimiter) *Places {
	return &Places{limiter: c, waiter: limit.NewWaiter(slotRequest{})}
}

// Count returns the number of slots held.
func (p *Places) Count() int { return p.n }

// Ask requests up to n more slots, 16 at most, and reports whether they were granted immediately. Otherwise the channel
// of Come receives when they are. Ask does nothing and returns false while an earlier request is pending.
func (p *Places) Ask(n int) bool {
	if p.pending {
		return false
	}
	req := slotRequest{n: min(n, maxSlotsPerGrant), holdsSlots: p.n > 0}
	switch {
	case p.grantedAt.IsZero():
		req.lead = firstLead
	case p.n == 0 && time.Since(p.yieldedAt) >= timeSlice:
		req.lead = idleLead
	}
	p.waiter.Value, p.pending = req, true
	p.limiter.enqueue(p.waiter)
	select {
	case <-p.waiter.Ready():
		p.Came()
		return true
	default:
		return false
	}
}

// Come returns a channel that receives when the pending request is granted. The caller must then call Came.
func (p *Places) Come() <-chan struct{} { return p.waiter.Ready() }

// Came adds the slots of the granted request to those held.
func (p *Places) Came() {
	p.n += p.waiter.Value.n
	p.pending, p.grantedAt = false, time.Now()
}

// Keep releases all but n slots.
func (p *Places) Keep(n int) {
	if p.n <= n {
		return
	}
	p.limiter.release(p.n - n)
	p.n = n
}

// Share releases all but n slots if other callers are waiting and are due to be served. Call it after each request.
func (p *Places) Share(n int) {
	if p.n > n && p.limiter.shouldYield(p.grantedAt) {
		p.cancelRequest() // so that the next Ask requests all slots together
		p.Keep(n)
		p.yieldedAt = time.Now()
	}
}

// Close cancels the pending request and releases all slots.
func (p *Places) Close() {
	p.cancelRequest()
	p.Keep(0)
}

// cancelRequest withdraws the pending request for slots, if there is one.
func (p *Places) cancelRequest() {
	if p.pending {
		p.limiter.cancel(p.waiter)
	}
	p.pending = false
}
