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
)

// timing holds the durations that safety rests on. They are computed together, because each bounds another.
type timing struct {
	ttl             time.Duration // of the node lease, whole seconds
	claimTTL        time.Duration // of claim leases: longer, so that a node's key goes before its claims
	election        time.Duration // the store's election timeout, as assumed
	margin          time.Duration
	stop            time.Duration // stop budget: runners are cancelled this long before their trust ends
	window          time.Duration // trust lasts this long from the moment a renewal was sent
	renewInterval   time.Duration // a renewal each
	livenessTimeout time.Duration // renewals end when the loop has hung, or the view has not been proven fresh, for this long
}

const (
	driftPercent     = 1                      // how much faster the store's clock may run than ours
	minTrust         = 500 * time.Millisecond // least time between a renewal sent and runners cancelled
	watchdogInterval = 50 * time.Millisecond  // the watchdog looks as often at least

	defaultStopBudget      = time.Second // the default stop budget
	defaultElectionTimeout = time.Second // etcd's default election timeout
	// electionOverhead is the trust that an election costs beside its own time: the last renewal before it is up to half
	// a second old, and the next one has to find the new leader.
	electionOverhead = 1500 * time.Millisecond
)

// newTiming computes the durations for a TTL, raising it where it is too short to be of use. The margin covers a
// leader that renews for up to two election timeouts after it was deposed, and the stop budget; and two
// trust windows must fit into what a new leader grants at least (TTL + 2 elections), since a stale leader's
// acks can be followed by one more: 2 × window <= ttl + 2 × election.
//
// The default TTL outlasts an election at etcd's default timeout, and a shorter TTL is the operator's choice. Under a
// longer election timeout the TTL is raised until trust outlasts an election, which takes up to two timeouts.
func newTiming(ttl, election, stop time.Duration) timing {
	margin, trust := 2*election+stop, minTrust
	if election > defaultElectionTimeout {
		trust = 2*election + electionOverhead
	}
	least := time.Duration(float64(margin+stop+trust) / (1 - driftPercent/100.0))
	ttl = ceilSeconds(max(ttl, least))
	counted := ttl * (100 - driftPercent) / 100
	margin = max(margin, counted-(ttl+2*election)/2)
	return timing{
		ttl: ttl, claimTTL: ttl + time.Second, election: election, margin: margin, stop: stop,
		window:          counted - margin,
		renewInterval:   min(max(ttl/16, 100*time.Millisecond), 500*time.Millisecond),
		livenessTimeout: ttl / 2,
	}
}

// TrustWindow returns for how long the runners of a node go on after the last of its renewals that was answered was
// sent, under a TTL and etcd's election timeout: at its end they are told to stop, and have the stop budget for it.
func TrustWindow(ttl, election, stop time.Duration) time.Duration {
	t := newTiming(ttl, election, stop)
	return t.window - t.stop
}

// RenewEvery returns how often a node renews its leases.
func RenewEvery(ttl time.Duration) time.Duration { return newTiming(ttl, 0, 0).renewInterval }

// forGranted returns the timing for the TTL that the store granted. One longer than asked for tells of an election
// timeout of up to two thirds of it, which asks for another margin; more says that a longer TTL must be asked for.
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

// lease is one lease of this node's term and the trust in it. Trust is anchored at the moment a request was sent, is
// kept per lease, and is lost once and for good: no answer revives it, since between the loss and the answer others
// may have taken what was on the lease.
//
// The renewing goroutine, the watchdog and the loop share it; what they share is atomic.
type lease struct {
	id     LeaseID
	ctx    context.Context // ends, with a cause, one stop budget before trust does
	cancel context.CancelCauseFunc

	requestedAt   Instant       // when the grant was sent
	inherited     chan struct{} // closed once the store has another leader than it had then
	markInherited func()

	until   atomic.Int64 // Instant at which trust ends
	lost    atomic.Bool
	runners atomic.Int32 // runners on it that have not returned

	lossSeenAt Instant // when the watchdog first found it lost, whose own this is; 0: it hasn't

	// The loop's own.
	claims      int  // claims of ours on it, as far as the view shows
	reserved    int  // puts on it under way
	intake      bool // others put claims on it, so this node's bids don't
	retired     bool // to be revoked as soon as no runner is left on it
	revoking    bool
	revokeAfter Instant // no revoke before this, since the last one failed
	emptySince  Instant // since when there has been nothing on it
}

func newLease(parent context.Context, id LeaseID, sentAt Instant, window time.Duration) *lease {
	l := &lease{id: id, requestedAt: sentAt, inherited: make(chan struct{})}
	l.markInherited = sync.OnceFunc(func() { close(l.inherited) })
	l.ctx, l.cancel = context.WithCancelCause(parent)
	l.until.Store(int64(sentAt.Add(window)))
	return l
}

func (l *lease) deadline() Instant { return Instant(l.until.Load()) }

// isTrusted tells whether a runner may start, or go on, on this lease. Runners get the stop budget to return before the
// deadline, so trust is over for them when only that is left.
func (l *lease) isTrusted(now Instant, stop time.Duration) bool {
	return !l.lost.Load() && now < l.deadline().Add(-stop)
}

// onRenewal takes the answer to a renewal in. An answer that comes after trust has ended counts for nothing.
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
		until := int64(a.SentAt.Add(t.window))
		for old := l.until.Load(); until > old && !l.until.CompareAndSwap(old, until); old = l.until.Load() {
		}
	}
}

// lose ends trust for good and cancels every runner on the lease, in this order: whoever sees that a lease is lost can
// ask its context why.
func (l *lease) lose(cause error) {
	l.cancel(cause)
	l.lost.Store(true)
}

var (
	errLeaseGone = errors.New("the lease no longer exists in the store")
	errRetired   = errors.New("nothing is left on the lease")
	errTermOver  = errors.New("the term is over")
)

// renewLoop keeps the leases alive, in rounds, for as long as the node is of use: its loop turns and its view is
// proven fresh. A node that is stuck must let go, or what it holds would be held by nobody and free for nobody.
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
		if err := t.checkLiveness(now); err != nil {
			t.cfg.Observe(Event{Type: Stuck, Time: time.Now(), Term: t.id, Err: err})
			continue
		}
		rounds.Go(func() { t.renewAll(ctx, now) })
	}
}

// renewAll renews each lease once. It waits for answers for as long as they would still count, and no
// round waits for the one before: a store that takes long to answer costs some trust, not the term.
func (t *term) renewAll(ctx context.Context, began Instant) {
	ids := make([]LeaseID, 0, len(t.all()))
	byID := make(map[LeaseID]*lease, len(t.all()))
	for _, l := range t.all() {
		if l.isTrusted(t.cfg.Clock(), t.timing.stop) {
			ids = append(ids, l.id)
			byID[l.id] = l
		}
	}
	ctx, cancel := context.WithTimeout(ctx, t.timing.window-t.timing.stop)
	defer cancel()
	// What was not answered shows in the deadlines; an error has no other consequence than the next round.
	_ = t.cfg.Store.Renew(ctx, ids, func(a Ack) {
		if l := byID[a.Lease]; l != nil {
			a.SentAt = min(a.SentAt, began) // a round may have asked again, when the node was of no use any more
			l.onRenewal(a, t.cfg.Clock(), t.timing)
		}
	})
	t.notifySupervisor()
}

func (t *term) checkLiveness(now Instant) error {
	if t.forLocks {
		return nil
	}
	if age := now.Sub(Instant(t.turnedAt.Load())); age > t.timing.livenessTimeout {
		return fmt.Errorf("renew leases: the loop has not turned for %v", age.Round(time.Millisecond))
	}
	if age := now.Sub(Instant(t.freshAt.Load())); age > t.timing.livenessTimeout {
		return fmt.Errorf("renew leases: the view has not been proven fresh for %v", age.Round(time.Millisecond))
	}
	return nil
}

// watchdog ends trust in time even when the loop is stuck, and ends the process when a runner outlives its trust. It
// looks often instead of sleeping until a deadline, because timers don't count time spent suspended.
func (t *term) watchdog() {
	ticker := time.NewTicker(min(t.timing.renewInterval/4, watchdogInterval))
	defer ticker.Stop()
	for {
		select {
		case <-t.stopWatchdog:
			return
		case <-ticker.C:
		}
		now := t.cfg.Clock()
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

// exitDeadline is when a runner that has not returned ends the process: when trust in its lease ends. A process that
// wakes up from a nap is past that; if it may outlive naps, its runners have the stop budget from when they were told.
func (t *term) exitDeadline(l *lease) Instant {
	if t.cfg.OutliveNaps && l.lossSeenAt != 0 {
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

// Guarded is what a supervisor must know to end a node's term for it.
type Guarded struct {
	Term     TermID
	Named    int     // leases have been asked for by the ids Term.Lease(0) … Term.Lease(Named-1), and no others
	Live     []Span  // of those, the ones that may hold something, the node lease first, with a few that hold nothing
	Deadline Instant // when trust of the first lease ends; 0: nothing is held
	Renewed  Instant // when the last answered renewal of the node lease was sent; 0: there is no such lease
	Node     string  // whose key is to say that the term is over (EndTerm); "": its leases are to be revoked
}

// Span is the lease numbers from one to another, both included.
type Span struct {
	First int `json:"first"`
	Last  int `json:"last"`
}

// maxSpans bounds what a supervisor is told at once: a line of it must fit into what a pipe takes whole, 4,096 bytes.
const maxSpans = 64

// Leases returns the ids of the leases that may hold something, the node lease first.
func (g *Guarded) Leases() []LeaseID {
	var ids []LeaseID
	for _, s := range g.Live {
		for n := s.First; n <= s.Last; n++ {
			ids = append(ids, g.Term.Lease(n))
		}
	}
	return ids
}

// After merges g with a report that arrived before it but may be newer. Leases that only the other report has named
// count as live.
//
// Deprecated: reports arrive in order, so use the last one.
func (g Guarded) After(earlier Guarded) Guarded {
	if g.Term == earlier.Term && g.Named < earlier.Named {
		g.Live = append(slices.Clone(g.Live), Span{g.Named, earlier.Named - 1})
		g.Named = earlier.Named
	}
	return g
}

// notifySupervisor tells the supervisor which leases there are and when the first trust ends. Leases that are lost and
// have no runner left don't count for that: nothing can overrun there. One that is granted but not told of yet holds
// nothing.
func (t *term) notifySupervisor() {
	t.guardMu.Lock()
	defer t.guardMu.Unlock()
	g := Guarded{Term: t.id, Named: int(t.reserved.Load())}
	if t.allReadOver.Load() {
		g.Node = t.cfg.Self.ID
	}
	numbers := make([]int, 0, len(t.all()))
	for _, l := range t.all() {
		numbers = append(numbers, int(l.id&0xffff))
		if (l.runners.Load() > 0 || !l.lost.Load() && !t.forLocks) && (g.Deadline == 0 || l.deadline() < g.Deadline) {
			g.Deadline = l.deadline()
		}
	}
	g.Renewed = t.renewedAt()
	if !t.revoked {
		if len(numbers) > 0 && numbers[0] != slices.Min(numbers) { // the node lease was replaced
			g.Live, numbers = []Span{{numbers[0], numbers[0]}}, numbers[1:]
		}
		g.Live = append(g.Live, toSpans(numbers, maxSpans-len(g.Live))...)
	}
	t.cfg.Guard(g)
}

// renewedAt returns when the last answered renewal of the node lease was sent, 0 if there is no such lease.
func (t *term) renewedAt() Instant {
	if all := t.all(); len(all) > 0 && !t.forLocks {
		return all[0].deadline().Add(-t.timing.window)
	}
	return 0
}

// toSpans puts numbers into so many spans at most, with the least of others between them.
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
