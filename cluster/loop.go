package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/scan"
)

// Loop is a node's event loop. The goroutine that calls Run owns all of its state: it applies the store's changes,
// plans, and starts and stops runners. Blocking calls run in other goroutines, which send their results back to the
// loop.
type Loop struct {
	cfg     Config
	claims  scan.Memo[ClaimValue]
	stats   atomic.Pointer[Stats]
	queries chan func()

	addresses atomic.Pointer[[]string] // view.addresses, for other goroutines

	// The loop's inputs, in addition to the timer and the store's batches.
	results  chan func()   // callbacks of completed requests
	returned chan *run     // runs whose runner has returned
	wake     chan struct{} // signals that a lease was lost

	work      sync.WaitGroup    // requests in flight
	running   sync.WaitGroup    // runners
	pastTerms map[TermID]ownEnd // this node's earlier terms; a restored store may bring back the key of any

	view          *view
	firstListRev  int64 // revision of this node's first listing
	backoff       backoff
	leaving       bool
	leaveDeadline Instant
	publishedAt   Instant // when gauges were last published
	countedAt     Instant // when holds were last counted for them
	freshness
	termState
}

// termState is the part of the loop's state that is reset at the start of each term.
type termState struct {
	term        *term
	end         *termEnd
	dirty       []*hold
	holds       map[Key]*hold
	alarms      alarms
	out         outbox
	checks      checkQueue
	pendingBids map[Key]pendingBid // bids in flight

	listed, registering, registered, planned bool
	divided                                  bool // the nodes share no planner version
	duplicateSince                           Instant
	duplicateTerm                            TermID
	nextRevokeAt                             Instant
	awaitedOldNode                           TermID // the last one that waitsForOldNode has reported

	closingSince   Instant // when a leaving node began to stop what it can't hand off; no runner starts after that
	leftAt         Instant // when a leaving node ended the term, until detectStuckAtExit has used it
	publishing     bool
	nodeKeyRev     int64  // revision of the last write to this node's key
	intake         *lease // the intake lease named in this node's key
	nextIntake     *lease // the intake lease to announce next
	grantingIntake bool   // nextIntake is being granted
	lastUnstarted  *hold  // the hold that hasUnstartedHolds found last
	bidLease       *lease // the lease that this node's bids currently use
	granting       int
	leaseMove      nodeLeaseMove

	moves          moveQueue
	orphaned       []Key   // resources removed while unheld, whose status and last valid spec must be deleted
	lastWriteAt    Instant // when a write by this node last succeeded
	probing        bool
	nextBidAt      Instant
	activeAt       Instant  // see idleAfter
	scannedAt      Instant  // when scanHolds last visited all holds
	scanRestUntil  Instant  // see scanRestFactor
	countRestUntil Instant  // the same for countGauges
	opening        []*hold  // holds whose run is not open yet (see Opener)
	opened         []Opened // not published yet
	openedSentAt   Instant  // when opened was last published, or opening became non-empty
	openRestUntil  Instant  // opening is not scanned before this time
	sendingOpened  bool
	openedRetryAt  Instant // opened is not published before this time, because the last write failed
	trials         trialState
	failures       failureSet
	used           usedMarker
	health         health
	requestRetryAt Instant // no grant, probe or write of this node's key before this time
	monitor        peerMonitor
}

// New validates cfg and returns a Loop that has not started. It doesn't block.
func New(cfg Config) (*Loop, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	l := &Loop{
		cfg:     cfg,
		queries: make(chan func()), results: make(chan func()), returned: make(chan *run),
		wake: make(chan struct{}, 1), pastTerms: map[TermID]ownEnd{}, view: newView(cfg.Self.ID),
	}
	l.updateStale(0)
	l.stats.Store(&Stats{At: time.Now(), Stale: l.stale})
	return l, nil
}

// Run takes part in the cluster until ctx ends. It then hands off its resources, for up to DrainTimeout or until Abort
// is closed, revokes its leases and returns nil. Until then it rejoins whenever it loses a term; the only error that it
// returns is ErrDuplicate. All runners have returned when Run returns. Their contexts carry the values of ctx.
func (l *Loop) Run(ctx context.Context) error {
	for {
		end := l.runTerm(ctx)
		switch {
		case end.reason == endDuplicate:
			return end.err
		case l.leaving || ctx.Err() != nil:
			return nil
		}
		l.awaitRejoin(ctx)
	}
}

// awaitRejoin returns when the next term may begin, or the node is to leave.
func (l *Loop) awaitRejoin(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer l.work.Wait()
	defer cancel()
	l.work.Go(func() {
		select {
		case <-l.cfg.Abort:
			cancel()
		case <-ctx.Done():
		}
	})
	l.backoff.recordFailure()
	l.serveWhile(func() { _ = l.backoff.awaitRetry(ctx, l.cfg.Store, l.term.timing.ttl) }) // runTerm checks ctx and Abort
}

const (
	// tickInterval is the longest time between two turns of the loop, unless it is idle.
	tickInterval = 100 * time.Millisecond
	// A loop is idle after idleAfter without a change, a response or a runner's signal, if no hold waits for a time.
	// What it still waits for, such as the silence of a peer, is measured in TTLs. So its turns are up to an eightieth
	// of the TTL apart, which is tickInterval by default, and at most maxTickInterval.
	idleAfter       = time.Second
	maxTickInterval = 500 * time.Millisecond
)

// untilDue returns how long the loop may sleep if no input arrives.
func (l *Loop) untilDue(now Instant) time.Duration {
	tick := tickInterval
	if l.registered && !l.leaving && len(l.alarms) == 0 && now.Sub(l.activeAt) > idleAfter {
		tick = min(max(tick, l.term.timing.ttl/80), maxTickInterval)
	}
	if next, ok := l.view.nextDue(now); ok {
		return min(tick, next.Sub(now))
	}
	return tick
}

// runTerm runs one term, from the first listing to the revocation of its leases, and returns why it ended. Each
// iteration handles one input and then calls runTurn.
func (l *Loop) runTerm(ctx context.Context) termEnd {
	l.termState = termState{
		term: newTerm(&l.cfg, l.wake), holds: map[Key]*hold{}, pendingBids: map[Key]pendingBid{},
		moves: moveQueue{waiting: map[*peer][]*move{}}, out: outbox{queues: map[LeaseID][]request{}},
		failures: failureSet{own: map[signature]failureSpan{}},
	}
	l.term.values, l.term.leaving = limit.WithBrake(context.WithoutCancel(ctx), &l.term.brake), ctx.Done()
	batches := make(chan Batch, 16)
	in := batches
	following, unfollow := context.WithCancel(context.Background())
	next := newView(l.cfg.Self.ID) // the old view serves queries until the listing is complete
	l.work.Go(func() {
		err := l.cfg.Store.Follow(following, batches)
		close(batches)
		if following.Err() == nil {
			l.results <- func() { l.onFollowError(err) }
		}
	})
	timer := time.NewTimer(tickInterval)
	defer timer.Stop()
	done := ctx.Done()
	for l.end == nil {
		isActive := true
		select {
		case b, ok := <-in:
			if !ok {
				in = nil // Follow returned; its error arrives through l.results
				continue
			}
			next, isActive = l.fold(next, b), len(b.Records) > 0
		case f := <-l.results:
			f()
		case r := <-l.returned:
			l.onRunReturned(r, l.cfg.Clock())
		case f := <-l.queries:
			f()
			isActive = false
		case <-l.wake:
		case <-timer.C:
			isActive = false
		case <-done:
			done = nil
			l.leaving, l.leaveDeadline = true, l.cfg.Clock().Add(l.cfg.DrainTimeout)
		case <-l.cfg.Abort:
			l.leaving = true
			l.endTerm(endLeaving, nil)
		}
		now := l.cfg.Clock()
		if isActive {
			l.activeAt = now
		}
		l.runTurn(now, len(batches)+len(l.results) == 0)
		l.startChecks()
		timer.Reset(l.untilDue(now))
	}
	l.closeTerm(batches, unfollow)
	return *l.end
}

// fold applies a batch to the term's view, next. Once its first listing is complete, next replaces l.view and the loop
// starts to act on it.
func (l *Loop) fold(next *view, b Batch) *view {
	now := l.cfg.Clock()
	next.fold(b, now, l.onRecord)
	raiseInstant(&l.term.freshAt, b.Fresh)
	if b.Listing && b.Complete {
		e := Event{Type: Listed, Count: len(next.slots), Reason: "again", Drift: next.listing.drift}
		if !l.listed {
			next.inheritLosses(l.view)
			next.inheritCrashes(l.view, now)
			l.view, l.listed, l.fencedAt, l.used.listedAt = next, true, 0, b.Rev
			l.firstListRev = cmp.Or(l.firstListRev, b.Rev)
			e.Reason, e.Drift = "start", 0
		}
		l.emit(e)
	}
	l.emitViewEvents(next)
	return next
}

// emitViewEvents emits the events and malformed keys that v has collected.
func (l *Loop) emitViewEvents(v *view) {
	for _, e := range v.drainEvents() {
		l.emit(e)
	}
	for _, m := range v.drainMalformed() {
		l.reportMalformed(v, m)
	}
}

// onFollowError ends the term because the watch has failed permanently.
func (l *Loop) onFollowError(err error) {
	if errors.Is(err, ErrRestored) {
		l.endTerm(endRestored, err)
		return
	}
	l.endTerm(endError, err)
}

// runTurn does all work that is due and flushes the queued requests. inputIdle means that no input is waiting. Planning
// happens only then, so that bids and moves are based on everything received.
func (l *Loop) runTurn(now Instant, inputIdle bool) {
	l.term.turnedAt.Store(int64(now))
	l.register(now)
	if !l.registered || l.end != nil {
		if l.leaving {
			l.endTerm(endLeaving, nil)
		}
		l.scanHolds(now)
		l.flush()
		return
	}
	if l.checkTerm(); l.end != nil {
		return
	}
	l.addresses.Store(l.view.addresses) // before a run starts
	l.markDue(now)
	l.advanceDirty(now)
	if inputIdle {
		l.runPlanner(now)
	}
	if l.leaving {
		l.leaveCluster(now)
	}
	l.replaceNodeLease(now)
	l.renewIntake(now)
	l.acknowledgeDrain()
	l.retireInherited()
	l.monitorPeer(now)
	l.beginMoves(now)
	l.advanceDirty(now) // stop moving resources now, not after the next input
	l.deleteOrphans()
	l.recordUse(now)
	l.retireLeases(now)
	l.scanHolds(now)
	l.publishOpened(now)
	l.flush()
}

// checkTerm ends the term when the node lease or the node's key is lost.
func (l *Loop) checkTerm() {
	p := l.view.peer(l.cfg.Self.ID)
	switch cause := l.nodeLeaseLoss(); {
	case cause != nil:
		reason := endFenced
		if errors.Is(cause, errLeaseGone) {
			reason = endLost
		}
		l.endTerm(reason, cause)
	case p == nil || p.rev == 0 || p.Term != l.term.id:
		l.endTerm(endLost, errors.New("the node's key was deleted or overwritten"))
	}
}

// runPlanner replans if that is due, and queues this node's bids and rebalancing moves.
func (l *Loop) runPlanner(now Instant) {
	if l.view.replanDue(now) {
		l.emit(Event{Type: Planned, Count: l.view.replan(now)})
	}
	l.planned = l.planned || l.view.isPlanned(now)
	if shared := l.view.allPlanAlike(); shared == l.divided {
		l.divided = !shared
		e := Event{Type: Divided}
		if l.divided {
			e.Err = fmt.Errorf("plan moves: some nodes don't support version %d of the planner; upgrade them", l.view.version)
		}
		l.emit(e)
	}
	if !l.leaving {
		l.sendBids(now)
	}
	l.rebalance(now)
}

// emit timestamps e and passes it to Config.Observe.
func (l *Loop) emit(e Event) {
	e.Time = time.Now()
	l.cfg.Observe(e)
}

// termEnd records why a term ends.
type termEnd struct {
	reason string
	err    error
}

// The reasons for which a term ends.
const (
	endLeaving   = "leaving"
	endFenced    = "fenced"   // trust in the node lease expired
	endLost      = "lost"     // the node's key or lease was deleted
	endRestored  = "restored" // the store was restored or replaced
	endError     = "error"
	endDuplicate = "duplicate"
)

// endTerm makes runTerm close the term after this turn. The first reason given is retained.
func (l *Loop) endTerm(reason string, err error) {
	if l.end == nil {
		l.end = &termEnd{reason, err}
	}
}

// closeTerm shuts the term down in the only safe order: stop renewing, cancel the runners, wait until all have
// returned, record their outcomes, and then revoke the leases. The watchdog handles a runner that doesn't return.
func (l *Loop) closeTerm(batches chan Batch, unfollow context.CancelFunc) {
	cause := ErrTrustEnded
	if l.end.reason == endLeaving {
		cause, l.leftAt = ErrLeaving, l.cfg.Clock()
	}
	close(l.term.stopRenewing)
	end := l.describeEnd()
	l.pastTerms[l.term.id] = end
	if l.end.reason == endFenced {
		l.fencedAt = end.lastAliveAt
	}
	l.term.cancel(cause)
	unfollow()
	l.serveWhile(func() {
		for range batches { // Follow may be blocked on a send
		}
		l.running.Wait()
		l.work.Wait()
	})
	timeout := l.term.timing.ttl / 2
	select {
	case <-l.cfg.Abort: // the operator wants a quick exit; leases not revoked by then expire
		timeout = min(timeout, time.Second)
	default:
	}
	var err error
	l.saveLosses(end.lastAliveAt, l.cfg.Clock())
	outcomes := l.unrecordedOutcomes(l.cfg.Clock())
	l.serveWhile(func() {
		l.term.stop()
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		err = commitOutcomes(ctx, l.cfg.Store, outcomes)
		l.recordTermEnd(ctx, l.term.id, end)
		err = errors.Join(err, l.term.revokeLeases(ctx))
	})
	l.emit(Event{Type: TermEnded, Term: l.term.id, Reason: l.end.reason, Err: errors.Join(l.end.err, err)})
	l.registered, l.planned = false, false
	for _, h := range l.holds {
		h.discardLeftover()
	}
	l.holds = map[Key]*hold{}
}

// describeEnd returns the ownEnd of the current term. Its reason is empty after an orderly departure, which needs no
// Over record.
func (l *Loop) describeEnd() ownEnd {
	end := ownEnd{lastAliveAt: l.term.renewedAt()}
	if l.closingSince != 0 {
		end.lastAliveAt = min(end.lastAliveAt, l.closingSince)
	}
	if l.registered && (len(l.holds) > 0 || !l.leavingSeen()) {
		end.reason = endReasons[l.end.reason]
	}
	return end
}

// serveWhile runs the blocking function f in a goroutine. Until f returns, it keeps handling returned runs, results and
// queries, and publishing gauges.
func (l *Loop) serveWhile(f func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	ticker := time.NewTicker(statsInterval)
	defer ticker.Stop()
	for {
		l.publishStats(l.cfg.Clock())
		select {
		case <-ticker.C:
			l.detectStuckAtExit(l.cfg.Clock())
		case r := <-l.returned:
			l.onRunReturned(r, l.cfg.Clock())
		case g := <-l.results:
			g()
		case q := <-l.queries:
			q()
		case <-done:
			return
		}
	}
}
