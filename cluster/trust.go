package cluster

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
)

// timing holds the durations on which safety depends. They are computed together, because they constrain each other.
type timing struct {
	ttl           time.Duration // of the node lease, whole seconds
	claimTTL      time.Duration // of claim leases; longer, so that a node's key expires before its claims
	election      time.Duration // the assumed election timeout of the store
	margin        time.Duration // the part of the TTL that is never trusted, besides the allowance for drift
	stop          time.Duration // stop budget: runners are cancelled this long before their trust ends
	window        time.Duration // trust lasts this long from the moment a renewal was sent
	renewInterval time.Duration // time between renewals
	// renewals stop once the loop has hung, or the view has not been proven fresh, for this long
	livenessTimeout time.Duration
}

const (
	driftPercent     = 1                      // how much faster the store's clock may run than ours
	minTrust         = 500 * time.Millisecond // minimum time from sending a renewal to cancelling the runners
	watchdogInterval = 50 * time.Millisecond  // maximum time between the watchdog's checks
	// maxRenewInterval is less than the second without a renewal after which a supervisor takes its worker for frozen.
	maxRenewInterval = 900 * time.Millisecond

	defaultStopBudget      = time.Second // the default stop budget
	defaultElectionTimeout = time.Second // etcd's default election timeout
	// electionOverhead is the trust that an election costs in addition to its duration: the last renewal before it is
	// up to half a second old, and the next one has to find the new leader.
	electionOverhead = 1500 * time.Millisecond
)

// newTiming computes the durations for a TTL, and raises the TTL if it is too short to be usable. The margin is how old
// the leader's last confirmation may be before it shortens trust (see latestAnchor). No read succeeds during an
// election, so the margin is at least two election timeouts and the stop budget. Under a long TTL it grows to nearly
// half of the TTL, which keeps livenessTimeout + window within deletionCooldown: 2 × window <= ttl + 2 × election.
//
// The default TTL outlasts an election at etcd's default timeout, and a shorter TTL is the operator's choice. Under a
// longer election timeout the TTL is raised until trust outlasts an election, which takes up to two timeouts.
//
// Renewals are at most half a second apart, unless trust lasts longer than needed. They then spend a sixteenth of the
// excess: at a TTL of 30 s, runners go on for 15 s after a renewal, and one is sent every 0.9 s.
func newTiming(ttl, election, stop time.Duration) timing {
	margin, trust := 2*election+stop, minTrust
	if election > defaultElectionTimeout {
		trust = 2*election + electionOverhead
	}
	least := time.Duration(float64(margin+stop+trust) / (1 - driftPercent/100.0))
	ttl = ceilSeconds(max(ttl, least))
	counted := ttl * (100 - driftPercent) / 100
	margin = max(margin, counted-(ttl+2*election)/2)
	excess := counted - margin - stop - trust
	return timing{
		ttl: ttl, claimTTL: ttl + time.Second, election: election, margin: margin, stop: stop,
		window:          counted - margin,
		renewInterval:   max(min(max(ttl/16, 100*time.Millisecond), 500*time.Millisecond), min(excess/16, maxRenewInterval)),
		livenessTimeout: ttl / 2,
	}
}

// TrustWindow returns how long a node's runners continue after it sent its last acknowledged renewal, for the given
// TTL, etcd election timeout and stop budget. After that they are cancelled and have the stop budget to return.
func TrustWindow(ttl, election, stop time.Duration) time.Duration {
	t := newTiming(ttl, election, stop)
	return t.window - t.stop
}

// RenewEvery returns how often a node renews its leases.
func RenewEvery(ttl time.Duration) time.Duration { return newTiming(ttl, 0, 0).renewInterval }

// forGranted returns the timing for the TTL that the store granted. A TTL longer than requested indicates an election
// timeout of up to two thirds of it, which needs a larger margin. The boolean reports whether a still longer TTL must
// be requested.
func (t timing) forGranted(ttl time.Duration) (timing, bool) {
	if ttl <= t.ttl {
		return t, false
	}
	next := newTiming(ttl, max(t.election, ttl*2/3), t.stop)
	return next, next.ttl > ttl
}

func ceilSeconds(d time.Duration) time.Duration {
	return time.Duration(math.Ceil(d.Seconds())) * time.Second
}

// lease is one lease of this node's term, with its trust deadline. Trust counts from the moment a request was sent. Its
// loss is permanent: a later response doesn't restore it, because other nodes may have taken over the lease's claims in
// between.
//
// The renewal goroutines, the watchdog and the loop share a lease; the shared fields are atomic.
type lease struct {
	id     LeaseID
	ctx    context.Context // ends, with a cause, one stop budget before trust does
	cancel context.CancelCauseFunc

	requestedAt   Instant       // when the grant was sent
	inherited     chan struct{} // closed once the store's leader has changed since the grant
	markInherited func()

	until   atomic.Int64 // Instant at which trust ends
	lost    atomic.Bool
	runners atomic.Int32 // runners on it that have not returned

	lossSeenAt Instant // when the watchdog, which owns this field, first saw the loss; 0: not yet

	// Owned by the loop.
	claims      int  // holds whose claim is on this lease
	reserved    int  // claim writes queued or in flight for this lease
	intake      bool // reserved for hand-offs from other nodes, so this node's bids don't use it
	retired     bool // to be revoked as soon as it is empty
	revoking    bool
	revokeAfter Instant // no revocation before this time, because the last one failed
	emptySince  Instant // when it was last used; the idle time counts from here
}

func newLease(parent context.Context, id LeaseID, sentAt Instant, window time.Duration) *lease {
	l := &lease{id: id, requestedAt: sentAt, inherited: make(chan struct{})}
	l.markInherited = sync.OnceFunc(func() { close(l.inherited) })
	l.ctx, l.cancel = context.WithCancelCause(parent)
	l.until.Store(int64(sentAt.Add(window)))
	return l
}

func (l *lease) deadline() Instant { return Instant(l.until.Load()) }

// isTrusted reports whether a runner may start or continue on this lease. It turns false one stop budget before the
// deadline, to give runners that time to return.
func (l *lease) isTrusted(now Instant, stop time.Duration) bool {
	return !l.lost.Load() && now < l.deadline().Add(-stop)
}

// onRenewal extends the deadline from a renewal's ack, or marks the lease as lost if it no longer exists. An ack that
// arrives after trust has ended extends nothing.
func (l *lease) onRenewal(a Ack, now Instant, t timing) {
	if a.Elected > l.requestedAt {
		l.markInherited()
	}
	switch {
	case a.TTL <= 0:
		l.lose(errLeaseGone)
	case !l.isTrusted(now, t.stop):
		l.lose(ErrTrustEnded)
	default:
		raiseInstant(&l.until, a.SentAt.Add(t.window))
	}
}

// lose permanently ends trust in the lease and cancels its runners. It cancels the context before setting lost, so that
// a reader of lost always finds the cause.
func (l *lease) lose(cause error) {
	l.cancel(cause)
	l.lost.Store(true)
}

var (
	errLeaseGone = errors.New("the lease no longer exists in the store")
	errRetired   = errors.New("the lease is no longer in use")
	errTermOver  = errors.New("the term is over")
)

// renewLoop starts a round of renewals every renewInterval. A node's term does so only while checkLiveness passes: a
// stuck node must let its leases expire, or its resources would be neither managed nor free for other nodes.
func (t *term) renewLoop() {
	ctx, cancel := context.WithCancel(t.ctx)
	var rounds sync.WaitGroup
	defer rounds.Wait()
	defer cancel()
	ticker := time.NewTicker(t.timing.renewInterval)
	defer ticker.Stop()
	for {
		select {
		case <-t.stopRenewing:
			return
		case <-ticker.C:
		}
		now := t.cfg.Clock()
		if t.lockPath != nil {
			rounds.Go(func() { t.confirmLeader(ctx, now) })
		} else if err := t.checkLiveness(now); err != nil {
			t.cfg.Observe(Event{Type: Stuck, Time: time.Now(), Term: t.id, Err: err})
			continue
		}
		rounds.Go(func() { t.renewAll(ctx, now) })
	}
}

// renewAll renews each trusted lease once, and waits for responses for as long as they could extend trust. Rounds may
// overlap, so a slow store costs some trust but not the term.
func (t *term) renewAll(ctx context.Context, began Instant) {
	ids := make([]LeaseID, 0, len(t.all()))
	byID := make(map[LeaseID]*lease, len(t.all()))
	for _, l := range t.all() {
		if l.isTrusted(t.cfg.Clock(), t.timing.stop) {
			ids = append(ids, l.id)
			byID[l.id] = l
		}
	}
	freshAt := Instant(t.freshAt.Load()) // Store.Renew vouches only for confirmations that precede the call
	ctx, cancel := context.WithTimeout(ctx, t.timing.window-t.timing.stop)
	defer cancel()
	// A missing response shows in the deadlines, and the next round is the retry.
	_ = t.cfg.Store.Renew(ctx, ids, HighUrgency, func(a Ack) {
		if l := byID[a.Lease]; l != nil {
			a.SentAt = min(a.SentAt, began) // Renew may have retried after the node stopped passing checkLiveness
			a.SentAt = min(a.SentAt, l.latestAnchor(freshAt, t.timing))
			l.onRenewal(a, t.cfg.Clock(), t.timing)
		}
	})
	t.notifySupervisor()
}

// latestAnchor returns the latest time from which a renewal of l may count, if a quorum last confirmed the store's
// leader at freshAt. The rule is the same for resources and locks.
//
// An ack alone proves nothing. A deposed leader acks renewals until it learns of its successor, and that has no time
// limit: etcd counts its election timeout in ticks, and a starved member drops ticks. But a deposed leader can neither
// serve a linearizable read nor grant a lease. Its successor was therefore elected after the last of these, and gave
// every lease a whole TTL. So trust ends at most 0.99 TTLs, the margin plus the window, after that confirmation. At the
// default TTL, a renewal sent 5 s after the last read counts as sent 3 s after it, and trust ends at 7.92 s.
func (l *lease) latestAnchor(freshAt Instant, t timing) Instant {
	return max(freshAt, l.requestedAt).Add(t.margin)
}

// confirmLeader advances a Locker's freshAt to began with a linearizable read, which serves all locks of the term. A
// node needs no such read, because Store.Follow makes one to prove the view fresh.
func (t *term) confirmLeader(ctx context.Context, began Instant) {
	path := t.lockPath.Load()
	if path == nil || len(t.all()) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, t.timing.livenessTimeout)
	defer cancel()
	// A failure shows in the deadlines, and the next round is the retry.
	if _, err := t.cfg.Store.Commit(ctx, []Op{{Read: []string{*path}}}); err == nil {
		raiseInstant(&t.freshAt, began)
	}
}

// raiseInstant sets a shared Instant to at, unless it is later already.
func raiseInstant(shared *atomic.Int64, at Instant) {
	for old := shared.Load(); int64(at) > old && !shared.CompareAndSwap(old, int64(at)); old = shared.Load() {
	}
}

// checkLiveness returns an error if the loop has hung or the view has not been proven fresh for livenessTimeout.
func (t *term) checkLiveness(now Instant) error {
	if age := now.Sub(Instant(t.turnedAt.Load())); age > t.timing.livenessTimeout {
		return fmt.Errorf("renew leases: the event loop has been blocked for %v", age.Round(time.Millisecond))
	}
	if age := now.Sub(Instant(t.freshAt.Load())); age > t.timing.livenessTimeout {
		return fmt.Errorf("renew leases: etcd has not confirmed that the node's view is current for %v", age.Round(time.Millisecond))
	}
	return nil
}

// The bounds of the age at which a view is late. A healthy store proves it fresh within the first, and requests time
// out after about the second.
const minLateAge, maxLateAge = time.Second, 5 * time.Second

// isViewLate reports whether the view has used a third of livenessTimeout. The rest is left for the work that has begun.
func (t *term) isViewLate(now Instant) bool { return now > t.lateAt() }

// lateAt returns when the view will be late, unless it is proven fresh before.
func (t *term) lateAt() Instant {
	return Instant(t.freshAt.Load()).Add(min(max(t.timing.livenessTimeout/3, minLateAge), maxLateAge))
}

// setBrake holds back the runners' starts while the view is late.
func (t *term) setBrake(now Instant) { t.brake.Set(t.isViewLate(now), t.freshAt.Load()) }

// watchdog ends trust on time even if the loop is stuck, and terminates the process if a runner outlives its deadline.
// It polls, because Go's timers don't count time spent suspended, and rests only on a timer that does. It also holds
// back the starts of runners while the view is late.
func (t *term) watchdog() {
	ticker := time.NewTicker(min(t.timing.renewInterval/4, watchdogInterval))
	defer ticker.Stop()
	for {
		if !t.restWatchdog() {
			select {
			case <-t.stopWatchdog:
				return
			case <-ticker.C:
			}
		}
		now := t.cfg.Clock()
		t.setBrake(now)
		for _, l := range t.all() {
			if !l.lost.Load() && !l.isTrusted(now, t.timing.stop) {
				l.lose(ErrTrustEnded)
			}
			if l.lost.Load() {
				t.wakeLoop()
				if l.lossSeenAt == 0 {
					l.lossSeenAt = now
				}
			}
			if n := l.runners.Load(); n > 0 && now >= t.exitDeadline(l) {
				t.cfg.Exit(fmt.Errorf("%d runners on lease %s did not return within the stop budget of %v",
					n, l.id, t.timing.stop))
			}
		}
	}
}

// restWatchdog sleeps for as long as no check of the watchdog could find anything: until one interval before a lease's
// runners must be cancelled or the view is late. Neither time ever moves closer, except that a lease is added or lost,
// which calls alertWatchdog. It returns true if it has slept until then, and false if the watchdog must poll.
func (t *term) restWatchdog() bool {
	if t.cfg.SleepUntil == nil {
		return false
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	t.endRest.Store(&cancel) // before the leases are read, so that no alert is missed
	now := t.cfg.Clock()
	until := now.Add(t.timing.ttl)
	if t.lockPath == nil {
		until = t.lateAt()
	}
	for _, l := range t.all() {
		if l.ctx.Err() != nil {
			return false
		}
		until = min(until, l.deadline().Add(-t.timing.stop))
	}
	if until = until.Add(-watchdogInterval); until <= now || times.IsClosed(t.stopWatchdog) {
		return false
	}
	t.brake.Set(false, t.freshAt.Load()) // the view may have caught up since the last check
	t.cfg.SleepUntil(ctx, until)
	return t.cfg.Clock() >= until
}

// alertWatchdog ends the watchdog's rest.
func (t *term) alertWatchdog() {
	if cancel := t.endRest.Load(); cancel != nil {
		(*cancel)()
	}
}

// exitDeadline returns when a runner that is still active on l terminates the process: normally the trust deadline. A
// process that resumes from a suspend is already past it. With SurvivesSuspension, its runners get the stop budget from
// when the watchdog saw the loss.
func (t *term) exitDeadline(l *lease) Instant {
	if t.cfg.SurvivesSuspension && l.lossSeenAt != 0 {
		return max(l.deadline(), l.lossSeenAt.Add(t.timing.stop))
	}
	return l.deadline()
}

func (t *term) wakeLoop() {
	select {
	case t.wake <- struct{}{}:
	default:
	}
}

// LeaseReport is the state that a supervisor needs to end a node's term on its behalf.
type LeaseReport struct {
	Term     TermID
	Named    int     // only the lease ids Term.Lease(0) … Term.Lease(Named-1) have been requested
	Live     []Span  // the lease numbers that may have keys, node lease first; may include a few that have none
	Deadline Instant // the earliest trust deadline; 0: nothing is held
	Renewed  Instant // when the last acknowledged renewal of the node lease was sent; 0: there is no such lease
	Node     string  // the node whose key EndTerm should mark as over; "" for a Locker, which has no such key
}

// Span is an inclusive range of lease numbers.
type Span struct {
	First int `json:"first"`
	Last  int `json:"last"`
}

// maxSpans limits the size of a report to the supervisor, which must fit into one atomic pipe write of 4,096 bytes.
const maxSpans = 64

// Leases returns the ids of the leases that may have keys, node lease first.
func (r *LeaseReport) Leases() []LeaseID {
	var ids []LeaseID
	for _, s := range r.Live {
		for n := s.First; n <= s.Last; n++ {
			ids = append(ids, r.Term.Lease(n))
		}
	}
	return ids
}

// notifySupervisor calls Config.ReportLeases with the term's leases and the earliest trust deadline. A lost lease
// without runners has no deadline, because nothing can overrun there. A lease that is granted but not yet added to the
// term carries no keys.
func (t *term) notifySupervisor() {
	t.reportMu.Lock()
	defer t.reportMu.Unlock()
	report := LeaseReport{Term: t.id, Named: int(t.reserved.Load())}
	if t.lockPath == nil {
		report.Node = t.cfg.Self.ID
	}
	numbers := make([]int, 0, len(t.all()))
	for _, l := range t.all() {
		numbers = append(numbers, l.id.number())
		if (l.runners.Load() > 0 || !l.lost.Load() && t.lockPath == nil) && (report.Deadline == 0 || l.deadline() < report.Deadline) {
			report.Deadline = l.deadline()
		}
	}
	report.Renewed = t.renewedAt()
	if !t.revoked {
		if len(numbers) > 0 && numbers[0] != slices.Min(numbers) { // the node lease was replaced
			report.Live, numbers = []Span{{numbers[0], numbers[0]}}, numbers[1:]
		}
		report.Live = append(report.Live, toSpans(numbers, maxSpans-len(report.Live))...)
	}
	t.cfg.ReportLeases(report)
}

// renewedAt returns when the last acknowledged renewal of the node lease was sent, or 0 if there is no such lease.
func (t *term) renewedAt() Instant {
	if all := t.all(); len(all) > 0 && t.lockPath == nil {
		return all[0].deadline().Add(-t.timing.window)
	}
	return 0
}

// spansCover reports whether one of spans contains the number of lease.
func spansCover(spans []Span, lease LeaseID) bool {
	return slices.ContainsFunc(spans, func(s Span) bool { return s.First <= lease.number() && lease.number() <= s.Last })
}

// toSpans sorts numbers and covers them with at most limit spans, merging the closest spans first.
func toSpans(numbers []int, limit int) []Span {
	slices.Sort(numbers)
	var all []Span
	for _, n := range numbers {
		if last := len(all) - 1; last >= 0 && n <= all[last].Last+1 {
			all[last].Last = n
			continue
		}
		all = append(all, Span{n, n})
	}
	for len(all) > limit {
		closest := 1
		for i := range all[1:] {
			if all[i+1].First-all[i].Last < all[closest].First-all[closest-1].Last {
				closest = i + 1
			}
		}
		all[closest-1].Last = all[closest].Last
		all = slices.Delete(all, closest, closest+1)
	}
	return all
}
