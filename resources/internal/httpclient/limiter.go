package httpclient

import (
	"context"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/resources/internal/fence"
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
	// retryLead lets a caller with a single timeout overtake those whose requests keep hanging.
	retryLead = time.Hour
)

// chooseLead returns the lead of a caller with the history h, which is usual unless its last request went unanswered.
func chooseLead(h *limit.AttemptHistory, usual time.Duration) time.Duration {
	switch h.CountUnanswered() {
	case 0:
		return usual
	case 1:
		return retryLead
	}
	return 0
}

// hostLimiters has the limiters of one host: one for the callers whose last request went unanswered, and one for all
// others.
type hostLimiters struct{ usual, retries connLimiter }

func newHostLimiters() *hostLimiters {
	h := &hostLimiters{}
	h.usual.window = limit.NewWindow(firstConns, maxConns, h.usual.grantNewest)
	h.retries.window = limit.NewRetryWindow(maxConns, h.retries.grantNewest)
	return h
}

func (h *hostLimiters) choose(history *limit.AttemptHistory) *connLimiter {
	if history.CountUnanswered() > 0 {
		return &h.retries
	}
	return &h.usual
}

// connLimiter shares the connection slots of one host among its callers. The caller that has waited longest is served
// next and gets all the slots that it requested together, so that the outcomes can be written in one batch.
type connLimiter struct {
	window *limit.Window // the number of slots

	mu       sync.Mutex
	used     int
	priority limit.Queue[slotRequest] // new and previously idle callers
	regular  limit.Queue[slotRequest] // busy callers, which have recently had slots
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

// markWithoutSlots records that the caller of w is releasing its last slot.
func (c *connLimiter) markWithoutSlots(w *slotWaiter) {
	c.mu.Lock()
	defer c.mu.Unlock()
	w.Value.holdsSlots = false
}

// release frees n slots.
func (c *connLimiter) release(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.used -= n
	c.grantSlots()
}

// take counts n more slots as used, whether or not they are free.
func (c *connLimiter) take(n int) { c.release(-n) }

// grantNewest follows each review of the window. It gives one slot each to the newest callers that have none.
func (c *connLimiter) grantNewest(probe bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for ; probe || c.used < c.window.Size(); probe = false {
		w := findNewestWithoutSlots(&c.priority)
		if r := findNewestWithoutSlots(&c.regular); w == nil || r != nil && r.Value.queuedAt.After(w.Value.queuedAt) {
			w = r
		}
		if w == nil {
			break
		}
		w.Value.n = 1
		c.used++
		c.queueFor(w).GrantTo(w)
	}
	c.grantSlots()
}

func findNewestWithoutSlots(q *limit.Queue[slotRequest]) *slotWaiter {
	w := q.Back()
	for w != nil && w.Value.holdsSlots {
		w = w.Older()
	}
	return w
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
				break
			}
			q.Front().Value.n = max(1, min(q.Front().Value.n, shared))
		}
		n := q.Front().Value.n
		if c.used+n > size {
			break
		}
		c.used += n
		q.Grant()
	}
	if c.priority.Len()+c.regular.Len() > 0 {
		c.window.ScheduleReview()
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
func (c *connLimiter) acquire(ctx context.Context, lead time.Duration) error {
	w := limit.NewWaiter(slotRequest{n: 1, lead: lead})
	c.enqueue(w)
	select {
	case <-w.Ready():
		return nil
	case <-ctx.Done():
		c.cancel(w)
		return fence.Cause(ctx)
	}
}

// shouldYield reports whether a caller that got its slots at grantedAt should release them, to waiting callers or
// because the window has shrunk.
func (c *connLimiter) shouldYield(grantedAt time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.priority.Len() > 0 || c.regular.Len() > 0 && time.Since(grantedAt) > timeSlice || c.used > c.window.Size()
}
