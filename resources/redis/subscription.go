package redis

import (
	"cmp"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/pool"
	"github.com/drm-cluster/drm/resources/internal/redisconn"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// maxRedirects limits consecutive cluster redirects. More than that indicates that the members disagree about the
// slots.
const maxRedirects = 5

// topic identifies a channel or pattern on a connection.
type topic struct{ mode, name string }

// subscription is one channel or pattern of one resource.
type subscription struct {
	feed *feed
	topic
	master string // the cluster master whose key events it receives; empty for any other subscription

	// Used only by the goroutine of Run.
	hub       *pool.Share[hubKey, *hub] // nil if not registered with a hub
	redirects int                       // consecutive redirects
	retryAt   time.Time                 // earliest time to subscribe again after a refusal

	// Protected by feed.mu.
	state      subState
	gap        sink.Gap // the open gap while not live; none if Reason is empty
	refusedErr error    // the server's refusal, until the goroutine of Run collects it
	warning    error    // why the subscription on a master has failed; nil once it is live
	wasLive    bool
}

// subState is the state of a subscription.
type subState int

const (
	subPending subState = iota // not yet requested or not yet confirmed
	subLive                    // confirmed and receiving
	subRefused                 // refused; retried after a backoff
	numSubStates
)

// runSubscriptions subscribes to the spec's channels or patterns, and retries refused ones, until the run ends.
func (f *feed) runSubscriptions() error {
	var before *sink.Gap
	footprint.RunOnTemporaryStack(func() { before = f.out.FindGapBefore(f.claim) }) // a request to etcd needs a large stack
	for _, name := range f.spec.names() {
		s := &subscription{feed: f, topic: topic{f.spec.Mode, name}}
		if before != nil {
			s.gap = *before
		}
		f.subs = append(f.subs, s)
	}
	f.subCounts[subPending] = len(f.subs)
	defer f.unsubscribeAll()
	f.out.ShowTrying(control.StateConnecting, nil)
	mastersDue := f.startKeyEvents(before)
	for {
		var wake <-chan time.Time
		if next := f.subscribeDue(time.Now()); !next.IsZero() {
			wake = time.After(time.Until(next))
		}
		select {
		case <-f.ctx.Done():
			return fence.Cause(f.ctx)
		case <-f.refusals:
			f.handleRefusals()
		case <-mastersDue:
			f.followMasters()
		case <-wake:
		}
	}
}

// unsubscribeAll ends all subscriptions and sets f.completeUntil to the time up to which none of them has missed a
// message.
func (f *feed) unsubscribeAll() {
	now := time.Now()
	deadline := now.Add(timeouts.SubscriptionDrain.Duration())
	if f.claim.Held.Err() != nil {
		deadline = now // the claim is lost, so further messages could not be delivered
	}
	completeUntil := now
	if k := f.keyEvents; k != nil && k.masters != nil {
		completeUntil = k.knownAt
	}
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

// subscribeDue starts the subscriptions whose retry time has come. It returns the next retry time, or the zero time if
// none is waiting.
func (f *feed) subscribeDue(now time.Time) (next time.Time) {
	for _, s := range f.subs {
		switch {
		case s.hub != nil:
		case !now.Before(s.retryAt):
			s.joinHub(s.master)
		case next.IsZero() || s.retryAt.Before(next):
			next = s.retryAt
		}
	}
	return next
}

// handleRefusals handles refused subscriptions. It follows a MOVED redirect immediately, and schedules a retry for any
// other error. The other subscriptions continue meanwhile.
func (f *feed) handleRefusals() {
	var deferred []*subscription
	var cause, masterCause error
	refused, uptime := f.collectRefused()
	for s, err := range refused {
		from := s.hub.Value.serverAddr()
		s.leaveHub()
		if addr, moved := redisconn.ParseMoved(err, from); moved && s.redirects < maxRedirects {
			s.redirects++
			s.joinHub(addr)
			continue
		}
		s.redirects = 0
		if deferred = append(deferred, s); s.master == "" {
			cause = err
		} else {
			masterCause = err
		}
	}
	if len(deferred) == 0 {
		return
	}
	failure := pipeline.ClassifyError(cmp.Or(cause, masterCause))
	failure.Uptime = uptime
	c := f.connector.ScheduleRetry("subscription refused", failure)
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, s := range deferred {
		s.retryAt = c.NextTry
		if s.setState(subRefused); s.master == "" {
			f.refusal = c
		} else {
			s.markMasterFailed(refused[s])
		}
	}
	f.reportIfSettled()
}

// collectRefused returns the subscriptions refused since the last call, and how long all subscriptions had been live
// before.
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

// setState changes the subscription's state and updates the feed's counts. The caller holds feed.mu.
func (s *subscription) setState(to subState) {
	s.feed.subCounts[s.state]--
	s.feed.subCounts[to]++
	s.state = to
}

// reportIfSettled flushes the pending gap and reports the resource's condition, unless a subscription is still pending.
// The caller holds f.mu.
func (f *feed) reportIfSettled() {
	if f.subCounts[subPending] > 0 {
		return
	}
	f.flushGap()
	c := cluster.Condition{State: control.StateConnected}
	if f.keyEvents != nil {
		c.Err = f.keyEvents.err
	}
	for _, s := range f.subs {
		if s.state == subRefused && s.master == "" {
			c = f.refusal
			break
		}
		c.Err = cmp.Or(c.Err, s.warning)
	}
	if f.subCounts[subLive] > 0 { // the cluster would move a feed that delivers, and delay its next holder
		c.Attempts, c.NextTry = 0, time.Time{}
	}
	f.out.Show(c)
}

// flushGap queues the pending gap, if any. The caller holds f.mu.
func (f *feed) flushGap() {
	if f.pendingGap.Reason != "" {
		f.out.QueueGap(f.pendingGap)
		f.pendingGap = sink.Gap{}
	}
}

// markLive records that the server has confirmed the subscription, which ends its gap.
func (s *subscription) markLive(now time.Time) {
	f := s.feed
	f.mu.Lock()
	defer f.mu.Unlock()
	if s.state == subLive {
		return
	}
	s.warning, s.wasLive = nil, true
	if s.setState(subLive); s.gap.Reason != "" {
		if f.pendingGap.Reason == "" || s.gap.From.Before(f.pendingGap.From) {
			f.pendingGap = s.gap
		}
		f.pendingGap.To, s.gap = now, sink.Gap{}
	}
	if f.subCounts[subLive] == len(f.subs) {
		f.liveSince = now
	}
	f.reportIfSettled()
}

// markDown records that the connection is down and reports the condition c unless the subscription is on a master.
// from is the start of the gap.
func (s *subscription) markDown(c cluster.Condition, from time.Time) {
	f := s.feed
	f.mu.Lock()
	defer f.mu.Unlock()
	if s.beginGap(c.Err, from); s.master == "" {
		f.out.Show(c)
	}
}

// markRefused records that the server has refused or revoked the subscription, and wakes the goroutine of Run to handle
// it.
func (s *subscription) markRefused(err error, from time.Time) {
	f := s.feed
	f.mu.Lock()
	defer f.mu.Unlock()
	s.beginGap(err, from)
	s.refusedErr = err
	select {
	case f.refusals <- struct{}{}:
	default:
	}
}

// beginGap opens a gap that begins at from if the subscription was live. The caller holds feed.mu.
func (s *subscription) beginGap(cause error, from time.Time) {
	if s.state == subLive {
		s.gap = sink.Gap{From: from, Reason: cause.Error()}
		s.setState(subPending)
	}
}

// joinHub registers the subscription with the hub for the cluster member at addr, or for the server in the spec if addr
// is empty.
func (s *subscription) joinHub(addr string) {
	f := s.feed
	f.mu.Lock()
	if s.warning == nil { // the retries on a failed master must not delay the reports of the others
		s.setState(subPending)
	}
	f.mu.Unlock()
	key := hubKeyOf(f, addr)
	s.hub = f.hubs.Open(key, func() *hub { return f.newHub(key) })
	s.hub.Value.add(s)
}

// leaveHub ends the subscription, and stops the hub if nothing else uses it. It waits for the connection to close, but
// not for a reply from the server.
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
