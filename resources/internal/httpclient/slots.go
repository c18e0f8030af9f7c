package httpclient

import (
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
)

// ReservedSlots holds the connection slots that one caller has reserved for its target. It lets the caller prepare a
// request only when the request can be sent. Only one goroutine may use it.
type ReservedSlots struct {
	limiters  *hostLimiters
	history   *limit.AttemptHistory
	limiter   *connLimiter // the one of limiters that counts the slots
	n         int
	grantedAt time.Time   // when slots were last granted
	yieldedAt time.Time   // when slots were last yielded to other callers
	waiter    *slotWaiter // reused for every request
	pending   bool        // a request has been made and its slots have not been counted
}

// NewReservedSlots returns an empty set of connection slots. Close it when no request is in flight any more.
func (c *Client) NewReservedSlots() *ReservedSlots { return newReservedSlots(c.limiters(), &c.history) }

func newReservedSlots(limiters *hostLimiters, h *limit.AttemptHistory) *ReservedSlots {
	return &ReservedSlots{limiters: limiters, history: h, limiter: limiters.choose(h), waiter: limit.NewWaiter(slotRequest{})}
}

// followHistory moves the slots to the limiter that the caller's history asks for.
func (s *ReservedSlots) followHistory() {
	if next := s.limiters.choose(s.history); next != s.limiter {
		s.cancelRequest()
		s.limiter.release(s.n)
		next.take(s.n)
		s.limiter = next
	}
}

// Count returns the number of slots held.
func (s *ReservedSlots) Count() int { return s.n }

// Request asks for up to n more slots, 16 at most, and reports whether they were granted immediately. Otherwise the
// channel of Granted receives when they are. Request does nothing and returns false while an earlier request is
// pending.
func (s *ReservedSlots) Request(n int) bool {
	if s.followHistory(); s.pending {
		return false
	}
	req := slotRequest{n: min(n, maxSlotsPerGrant), holdsSlots: s.n > 0}
	switch {
	case s.grantedAt.IsZero():
		req.lead = firstLead
	case s.n == 0 && time.Since(s.yieldedAt) >= timeSlice:
		req.lead = idleLead
	}
	req.lead = chooseLead(s.history, req.lead)
	s.waiter.Value, s.pending = req, true
	s.limiter.enqueue(s.waiter)
	select {
	case <-s.waiter.Ready():
		s.TakeGranted()
		return true
	default:
		return false
	}
}

// Granted returns a channel that receives when the pending request is granted. The caller must then call TakeGranted.
func (s *ReservedSlots) Granted() <-chan struct{} { return s.waiter.Ready() }

// TakeGranted adds the slots of the granted request to those held.
func (s *ReservedSlots) TakeGranted() {
	s.n += s.waiter.Value.n
	s.pending, s.grantedAt = false, time.Now()
}

// Keep releases all but n slots.
func (s *ReservedSlots) Keep(n int) {
	if s.n <= n {
		return
	}
	if n == 0 && s.pending {
		s.limiter.markWithoutSlots(s.waiter)
	}
	s.limiter.release(s.n - n)
	s.n = n
}

// Share releases all but n slots if other callers are waiting and are due to be served. Call it after each request.
func (s *ReservedSlots) Share(n int) {
	if s.n <= n {
		return
	}
	if s.followHistory(); s.limiter.shouldYield(s.grantedAt) {
		s.cancelRequest() // so that the next Request asks for all slots together
		s.Keep(n)
		s.yieldedAt = time.Now()
	}
}

// Close cancels the pending request and releases all slots.
func (s *ReservedSlots) Close() {
	s.cancelRequest()
	s.Keep(0)
}

// cancelRequest withdraws the pending request for slots, if there is one.
func (s *ReservedSlots) cancelRequest() {
	if s.pending {
		s.limiter.cancel(s.waiter)
	}
	s.pending = false
}
