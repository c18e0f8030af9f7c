package limit

import (
	"cmp"
	"context"
	"maps"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
)

const (
	// refusalsToPause is the number of accounts in a row whose refusal pauses their host.
	refusalsToPause = 3
	// The time between two probes of a paused host is half the pause so far, within these bounds.
	minProbeDelay, maxProbeDelay = time.Second, 30 * time.Second
	// refusalMemory is how long after the end of its cooldown an account still counts as refused.
	refusalMemory = time.Hour
)

// Cooldowns records which servers have told a node to make no requests for some time, as with 429 and Retry-After. The
// zero value is ready to use.
//
// A refusal concerns its account. But the limit may be on the node's address or on the application, and many services
// ban a client that keeps asking. So the whole host is paused once several accounts in a row are refused that were not
// before. That is a guess, which single requests of other accounts check: the first that is served ends the pause.
type Cooldowns struct {
	mu      sync.Mutex
	hosts   map[string]*refusingHost
	sweptAt time.Time
}

// refusingHost is the state of a host that has refused an account.
type refusingHost struct {
	accounts map[string]time.Time // when each cooldown ends
	inARow   int                  // accounts that were added since a request was last served

	pausedAt, pausedUntil time.Time
	nextProbeAt           time.Time
	served, others        Queue[bool] // the waiters of the pause, by Await's wasServed; true marks a probe
	timer                 *time.Timer // calls admitWaiters; nil before the first waiter
}

func (h *refusingHost) isPaused() bool { return h != nil && time.Now().Before(h.pausedUntil) }

// Begin records that host wants no request of account for d.
func (c *Cooldowns) Begin(host, account string, d time.Duration) {
	if d <= 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	c.forgetOldRefusals(now)
	h := c.hosts[host]
	if h == nil {
		h = &refusingHost{accounts: map[string]time.Time{}}
		c.hosts[host] = h
	}
	until, wasRefused := h.accounts[account]
	h.accounts[account] = times.Later(until, now.Add(d))
	if wasRefused {
		return
	}
	if h.inARow++; h.inARow >= refusalsToPause {
		if !h.isPaused() {
			h.pausedAt, h.nextProbeAt = now, now.Add(minProbeDelay)
		}
		h.pausedUntil = times.Later(h.pausedUntil, now.Add(d))
	}
}

// forgetOldRefusals does so at most once a minute. The caller holds c.mu.
func (c *Cooldowns) forgetOldRefusals(now time.Time) {
	if c.hosts == nil {
		c.hosts = map[string]*refusingHost{}
	}
	if now.Sub(c.sweptAt) < time.Minute {
		return
	}
	c.sweptAt = now
	maps.DeleteFunc(c.hosts, func(_ string, h *refusingHost) bool {
		maps.DeleteFunc(h.accounts, func(_ string, until time.Time) bool { return now.Sub(until) > refusalMemory })
		return len(h.accounts) == 0
	})
}

// HasRefused reports whether a refusal by host is on record. If not, the caller needn't find out its account.
func (c *Cooldowns) HasRefused(host string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.hosts[host] != nil
}

// Check returns the rest of the account's cooldown, and whether the host is paused.
func (c *Cooldowns) Check(host, account string) (left time.Duration, isPaused bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	h := c.hosts[host]
	if h == nil {
		return 0, false
	}
	return max(0, time.Until(h.accounts[account])), h.isPaused()
}

// RecordServed ends the pause of a host that has served a request. The account's cooldown goes on, because the request
// may have been sent before that began.
func (c *Cooldowns) RecordServed(host, account string) { c.resume(host, account, false) }

// End ends the pause of a host and the cooldown of one account, at an operator's request.
func (c *Cooldowns) End(host, account string) { c.resume(host, account, true) }

func (c *Cooldowns) resume(host, account string, endsCooldown bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	h := c.hosts[host]
	if h == nil {
		return
	}
	h.inARow, h.pausedUntil = 0, time.Time{}
	c.admitWaiters(h)
	if endsCooldown || !time.Now().Before(h.accounts[account]) {
		delete(h.accounts, account)
	}
	if len(h.accounts) == 0 {
		delete(c.hosts, host)
	}
}

// Await waits until host is not paused, or until the caller may make one request as a probe. wasServed means that the
// host has served the caller before. The error is the cause of ctx.
func (c *Cooldowns) Await(ctx context.Context, host string, wasServed bool) (isProbe bool, _ error) {
	c.mu.Lock()
	h := c.hosts[host]
	if !h.isPaused() {
		c.mu.Unlock()
		return false, nil
	}
	w, queue := NewWaiter(false), &h.others
	if wasServed {
		queue = &h.served
	}
	queue.Push(w)
	c.admitWaiters(h)
	c.mu.Unlock()
	select {
	case <-w.Ready():
		return w.Value, nil
	case <-ctx.Done():
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	queue.Remove(w)
	return false, context.Cause(ctx)
}

// admitWaiters admits all waiters after the pause, and during it one for each probe. That is the one least like the
// refused accounts: the newest, of those that were served if possible. The caller holds c.mu.
func (c *Cooldowns) admitWaiters(h *refusingHost) {
	for w := h.chooseWaiter(); w != nil; w = h.chooseWaiter() {
		if now := time.Now(); h.isPaused() {
			if now.Before(h.nextProbeAt) {
				c.scheduleAdmission(h, min(h.nextProbeAt.Sub(now), h.pausedUntil.Sub(now)))
				return
			}
			w.Value, h.nextProbeAt = true, now.Add(min(max(now.Sub(h.pausedAt)/2, minProbeDelay), maxProbeDelay))
		}
		w.queue.GrantTo(w)
	}
}

func (h *refusingHost) chooseWaiter() *Waiter[bool] { return cmp.Or(h.served.Back(), h.others.Back()) }

// scheduleAdmission calls admitWaiters after d. The caller holds c.mu.
func (c *Cooldowns) scheduleAdmission(h *refusingHost, d time.Duration) {
	if h.timer != nil {
		h.timer.Reset(d)
		return
	}
	h.timer = time.AfterFunc(d, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.admitWaiters(h)
	})
}
