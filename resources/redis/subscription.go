package redis

import (
	"context"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/pool"
	"github.com/drm-cluster/drm/internal/times"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/redisconn"
)

// maxRedirects is how often in a row a cluster may send us from one of its nodes to another: more tells of a cluster that
// doesn't agree with itself.
const maxRedirects = 5

// topic names what is subscribed to on a connection.
type topic struct{ mode, name string }

// subscription is one channel or pattern that one resource follows.
type subscription struct {
	feed *feed
	topic

	// Owned by the goroutine of Run.
	hub       *pool.Share[hubKey, *hub] // that it has joined; nil: none
	redirects int                       // in a row
	retryAt   time.Time                 // when to subscribe again; zero: it is subscribed

	// Protected by hold.mu.
	state      subState
	gap        resources.Gap // while it receives nothing; without a reason there is none
	refusedErr error         // why the server refused it, until the goroutine of Run has seen that
}

// subState is how a sub stands with its server.
type subState int

const (
	subPending subState = iota // or is about to ask: there is no answer yet
	subLive                    // receives
	subRefused                 // does not, and will ask again after a while
	numSubStates
)

// runSubscriptions subscribes, again and again where that is refused, until ctx ends.
func (f *feed) runSubscriptions() error {
	before := resources.GapBefore(f.claim)
	for _, name := range f.spec.names() {
		s := &subscription{feed: f, topic: topic{f.spec.Mode, name}}
		if before != nil {
			s.gap = *before
		}
		f.subs = append(f.subs, s)
	}
	f.subCounts[subPending] = len(f.subs)
	defer f.unsubscribeAll()
	f.buffer.ShowTrying(resources.StateConnecting, nil)
	for {
		var wake <-chan time.Time
		if next := f.subscribeDue(time.Now()); !next.IsZero() {
			wake = time.After(time.Until(next))
		}
		select {
		case <-f.ctx.Done():
			return resources.Cause(f.ctx)
		case <-f.refusals:
			f.handleRefusals()
		case <-wake:
		}
	}
}

// unsubscribeAll ends all subscriptions and notes the time up to which none of them has missed anything.
func (f *feed) unsubscribeAll() {
	now := time.Now()
	deadline := now.Add(f.drainTimeout)
	if f.claim.Held.Err() != nil {
		deadline = now // what comes may not be handed on any more
	}
	completeUntil := now
	for _, s := range f.subs {
		f.mu.Lock()
		live, until := s.state == subLive, s.gap.From // the zero time if it never was live
		f.mu.Unlock()
		if live {
			until = s.hub.Value.awaitComplete(now, deadline)
		}
		s.leaveHub()
		completeUntil = times.Earlier(completeUntil, until)
	}
	if f.pendingGap.Reason != "" {
		completeUntil = times.Earlier(completeUntil, f.pendingGap.From)
	}
	f.completeUntil = &completeUntil
}

// subscribeDue subscribes to what is due, and returns when to look again; zero: not before something is refused.
func (f *feed) subscribeDue(now time.Time) (next time.Time) {
	for _, s := range f.subs {
		switch {
		case s.hub != nil:
		case !now.Before(s.retryAt):
			s.joinHub("")
		case next.IsZero() || s.retryAt.Before(next):
			next = s.retryAt
		}
	}
	return next
}

// handleRefusals handles refused subscriptions. Where the cluster names another node, it subscribes there at once; else it sets
// a time for the next attempt. The others go on meanwhile.
func (f *feed) handleRefusals() {
	var deferred []*subscription
	var cause error
	refused, uptime := f.collectRefused()
	for s, err := range refused {
		from := s.hub.Value.serverAddr()
		s.leaveHub()
		if addr, moved := redisconn.Moved(err, from); moved && s.redirects < maxRedirects {
			s.redirects++
			s.joinHub(addr)
			continue
		}
		s.redirects = 0
		deferred, cause = append(deferred, s), err
	}
	if len(deferred) == 0 {
		return
	}
	c := f.scheduleRetry(classifyError(cause), uptime)
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, s := range deferred {
		s.retryAt = c.NextTry
		s.setState(subRefused)
	}
	f.refusal = c
	f.reportIfSettled()
}

// collectRefused returns what was refused since the last time, and how long everything had worked before.
func (f *feed) collectRefused() (refused map[*subscription]error, uptime time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	refused = map[*subscription]error{}
	if !f.liveSince.IsZero() {
		uptime = time.Since(f.liveSince)
		f.liveSince = time.Time{}
	}
	for _, s := range f.subs {
		if s.refusedErr != nil {
			refused[s], s.refusedErr = s.refusedErr, nil
		}
	}
	return refused, uptime
}

// scheduleRetry logs why something has ended that had worked for a while, and decides when to try again.
func (f *feed) scheduleRetry(cause *failure, uptime time.Duration) cluster.Condition {
	delay := cause.retryDelay(&f.backoff, uptime)
	f.logger().Warn("not followed", "state", cause.state, "retry_in", delay.Round(time.Millisecond), "err", cause.err)
	return cluster.Condition{State: cause.state, Err: cause.err, Attempts: f.backoff.Failures, NextTry: time.Now().Add(delay)}
}

// setState changes how the sub stands. The caller has locked, as have those of settle, tellGap and fall.
func (s *subscription) setState(to subState) {
	s.feed.subCounts[s.state]--
	s.feed.subCounts[to]++
	s.state = to
}

// reportIfSettled shows the state of the resource and tells of the last gap, once every sub has its answer.
func (f *feed) reportIfSettled() {
	if f.subCounts[subPending] > 0 {
		return
	}
	f.flushGap()
	c := f.refusal
	if f.subCounts[subRefused] == 0 {
		c = cluster.Condition{State: resources.StateConnected}
	}
	f.buffer.Show(c)
}

// flushGap tells the sink of a gap that has ended, if there is one.
func (f *feed) flushGap() {
	if f.pendingGap.Reason != "" {
		f.buffer.Note(f.pendingGap)
		f.pendingGap = resources.Gap{}
	}
}

// markLive notes that the server has confirmed the sub: it receives.
func (s *subscription) markLive(now time.Time) {
	f := s.feed
	f.mu.Lock()
	defer f.mu.Unlock()
	if s.state == subLive {
		return
	}
	if s.setState(subLive); s.gap.Reason != "" {
		if f.pendingGap.Reason == "" || s.gap.From.Before(f.pendingGap.From) {
			f.pendingGap = s.gap
		}
		f.pendingGap.To, s.gap = now, resources.Gap{}
	}
	if f.subCounts[subLive] == len(f.subs) {
		f.liveSince = now
	}
	f.reportIfSettled()
}

// markDown notes that the sub receives nothing any more. c says why and what happens next; heard is when the server was
// last heard.
func (s *subscription) markDown(c cluster.Condition, heardAt time.Time) {
	f := s.feed
	f.mu.Lock()
	defer f.mu.Unlock()
	s.beginGap(c.Err, heardAt)
	f.buffer.Show(c)
}

// markRefused notes that the server does not accept the sub, or no longer, and wakes the goroutine of Run, which decides
// what to do.
func (s *subscription) markRefused(err error, heardAt time.Time) {
	f := s.feed
	f.mu.Lock()
	defer f.mu.Unlock()
	s.beginGap(err, heardAt)
	s.refusedErr = err
	select {
	case f.refusals <- struct{}{}:
	default:
	}
}

// beginGap begins a gap, if the sub was live.
func (s *subscription) beginGap(cause error, heardAt time.Time) {
	if s.state == subLive {
		s.gap = resources.Gap{From: heardAt, Reason: cause.Error()}
		s.setState(subPending)
	}
}

// joinHub subscribes on a hub: that of the url, or of the node of its cluster at addr.
func (s *subscription) joinHub(addr string) {
	f := s.feed
	f.mu.Lock()
	s.setState(subPending)
	f.mu.Unlock()
	key := hubKeyOf(f, addr)
	s.hub = f.hubs.Open(key, func() *hub { return f.newHub(context.WithoutCancel(f.ctx), key, f.spec, f.backoff.Failures) })
	s.hub.Value.add(s)
}

// leaveHub ends the subscription, and the hub's connection if nobody else uses it. It waits for the connection to end, but
// for no answer of the server.
func (s *subscription) leaveHub() {
	if s.hub != nil {
		h := s.hub.Value
		h.remove(s)
		if s.feed.hubs.Close(s.hub, func(h *hub) { h.stop() }) {
			<-h.done
		}
		s.hub = nil
	}
}
