package httpclient

import (
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
)

// Places holds the connection slots that one caller has reserved for its target. It lets the caller prepare a request
// only when the request can be sent. A Places must be used by one goroutine only.
type Places struct {
	limiters  *hostLimiters
	history   *limit.History
	limiter   *connLimiter // the one of limiters that counts the slots
	n         int
	grantedAt time.Time   // when slots were last granted
	yieldedAt time.Time   // when slots were last yielded to other callers
	waiter    *slotWaiter // reused for every request
	pending   bool        // a request has been made and its slots have not been counted
}

// Places returns an empty set of connection slots. Close it when no request is in flight any more.
func (p *Poster) Places() *Places { return newPlaces(p.limiters(), &p.history) }

func newPlaces(limiters *hostLimiters, h *limit.History) *Places {
	return &Places{limiters: limiters, history: h, limiter: limiters.choose(h), waiter: limit.NewWaiter(slotRequest{})}
}

// followHistory moves the slots to the limiter that the caller's history asks for.
func (p *Places) followHistory() {
	if next := p.limiters.choose(p.history); next != p.limiter {
		p.cancelRequest()
		p.limiter.release(p.n)
		next.take(p.n)
		p.limiter = next
	}
}

// Count returns the number of slots held.
func (p *Places) Count() int { return p.n }

// Ask requests up to n more slots, 16 at most, and reports whether they were granted immediately. Otherwise the channel
// of Come receives when they are. Ask does nothing and returns false while an earlier request is pending.
func (p *Places) Ask(n int) bool {
	if p.followHistory(); p.pending {
		return false
	}
	req := slotRequest{n: min(n, maxSlotsPerGrant), holdsSlots: p.n > 0}
	switch {
	case p.grantedAt.IsZero():
		req.lead = firstLead
	case p.n == 0 && time.Since(p.yieldedAt) >= timeSlice:
		req.lead = idleLead
	}
	req.lead = chooseLead(p.history, req.lead)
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
	if n == 0 && p.pending {
		p.limiter.markWithoutSlots(p.waiter)
	}
	p.limiter.release(p.n - n)
	p.n = n
}

// Share releases all but n slots if other callers are waiting and are due to be served. Call it after each request.
func (p *Places) Share(n int) {
	if p.n <= n {
		return
	}
	if p.followHistory(); p.limiter.shouldYield(p.grantedAt) {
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
