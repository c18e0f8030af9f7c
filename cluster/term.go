package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/internal/times"
)

// defaultClaimsPerLease is how many claims one lease carries. etcd deletes what is on a lease in one step that stops all
// else.
const defaultClaimsPerLease = 1000

// maxLeases is how many leases a term can name, in 16 bits, beside one that is asked for at its beginning.
const maxLeases = 1<<16 - 1

// term is one life of this node's leases. Its goroutines renew them, watch over their deadlines and follow the
// store; end joins them all.
type term struct {
	id     TermID
	cfg    *Config
	timing timing
	ctx    context.Context // ends with the term; every lease's and so every runner's context derives from it
	cancel context.CancelCauseFunc
	// values has the values of Loop.Run's context, for runners; nil in a Locker. It is not the parent of ctx, because
	// gRPC would send its metadata to the store.
	values context.Context
	// forLocks marks the term of a Locker. It has no loop, view or node key, and a lease without a runner is a waiter's.
	forLocks bool

	leases      atomic.Pointer[[]*lease] // replaced, never changed, by the loop; leases[0] is the node lease
	index       map[LeaseID]*lease       // the same, for the loop
	reserved    atomic.Int32             // lease numbers handed out
	turnedAt    atomic.Int64             // Instant of the loop's last turn
	freshAt     atomic.Int64             // Instant up to which the view is proven complete
	allReadOver atomic.Bool              // every live node reads FormOver

	conditions conditionCache // of its runs
	guardMu    sync.Mutex     // orders the calls of Config.Guard, so that an old deadline never replaces a newer one

	wake         chan struct{} // nudges the loop; holds one
	stopRenewing chan struct{} // closed to stop renewing
	stopWatchdog chan struct{} // closed to stop the watchdog, when no runner is left
	group        sync.WaitGroup
	revoked      bool // all leases are, once the goroutines have ended
}

func newTerm(cfg *Config, wake chan struct{}) *term {
	t := &term{
		id: TermID(rand.Uint64N(1<<47-1) + 1), cfg: cfg, wake: wake,
		timing: newTiming(cfg.TTL, cfg.ElectionTimeout, cfg.StopBudget),
		index:  map[LeaseID]*lease{}, stopRenewing: make(chan struct{}), stopWatchdog: make(chan struct{}),
	}
	t.ctx, t.cancel = context.WithCancelCause(context.Background())
	t.leases.Store(new([]*lease))
	return t
}

// begin puts the node lease, and the timing that came with it, in force: from here on leases are renewed and watched.
func (t *term) begin(node *lease, timing timing) {
	now := int64(t.cfg.Clock())
	t.timing = timing
	t.turnedAt.Store(now)
	t.freshAt.Store(now)
	t.add(node)
	t.group.Go(t.watchdog)
	t.group.Go(t.renewLoop)
}

func (t *term) all() []*lease { return *t.leases.Load() }

// reserveID reserves the next lease id, telling the supervisor before the store can know it. It returns false when the
// term has used up its numbers: none is used twice, since a request that is still on its way may name it.
func (t *term) reserveID() (LeaseID, bool) {
	n := int(t.reserved.Load())
	if n == maxLeases {
		return 0, false
	}
	t.reserved.Add(1)
	t.notifySupervisor()
	return t.id.Lease(n), true
}

func (t *term) add(l *lease) {
	next := append(append([]*lease{}, t.all()...), l)
	t.leases.Store(&next)
	t.index[l.id] = l
	t.notifySupervisor()
}

// promote makes one of the term's leases the node lease.
func (t *term) promote(node *lease) {
	next := slices.Clone(t.all())
	i := slices.Index(next, node)
	next[0], next[i] = node, next[0]
	t.leases.Store(&next)
	t.notifySupervisor()
}

func (t *term) remove(gone *lease) {
	next := make([]*lease, 0, len(t.all()))
	for _, l := range t.all() {
		if l != gone {
			next = append(next, l)
		}
	}
	t.leases.Store(&next)
	delete(t.index, gone.id)
}

// grant asks for a lease. Trust counts from before the first request, so that retries inside Grant are covered.
func (t *term) grant(ctx context.Context, id LeaseID, ttl time.Duration) (*lease, error) {
	sentAt := t.cfg.Clock()
	if _, err := t.cfg.Store.Grant(ctx, id, ttl); err != nil {
		return nil, fmt.Errorf("grant lease %s: %w", id, err)
	}
	return t.newTrustedLease(id, sentAt, t.timing)
}

// newTrustedLease returns a lease that was granted. One that was granted so late that nothing could be held on it any more is of
// no use: its deadline would have the supervisor end a process that holds nothing.
func (t *term) newTrustedLease(id LeaseID, sentAt Instant, timing timing) (*lease, error) {
	l, now := newLease(t.ctx, id, sentAt, timing.window), t.cfg.Clock()
	if !l.isTrusted(now, timing.stop) {
		return nil, fmt.Errorf("grant lease %s: it took %v, and trust in it lasts for %v", id, now.Sub(sentAt), timing.window-timing.stop)
	}
	return l, nil
}

// grantNodeLease asks for the node lease. A TTL longer than asked for tells of a long election timeout: if it leaves too
// little trust, a longer one is asked for.
func (t *term) grantNodeLease(ctx context.Context) (*lease, timing, error) {
	timing := t.timing
	election, err := t.electionTimeout(ctx)
	if err != nil {
		return nil, timing, err
	}
	if election > timing.election {
		timing = newTiming(t.cfg.TTL, election, t.cfg.StopBudget)
	}
	id, _ := t.reserveID() // the first
	for {
		sentAt := t.cfg.Clock()
		ttl, err := t.cfg.Store.Grant(ctx, id, timing.ttl)
		if err != nil {
			return nil, timing, fmt.Errorf("grant node lease %s: %w", id, err)
		}
		next, again := timing.forGranted(ttl)
		if !again {
			node, err := t.newTrustedLease(id, sentAt, next)
			return node, next, err
		}
		if err := t.cfg.Store.Revoke(ctx, id); err != nil {
			return nil, timing, fmt.Errorf("revoke node lease %s, whose TTL of %v is too short: %w", id, ttl, err)
		}
		timing = next
	}
}

// electionTimeout returns how long the store's election timeout may be, 0 if it is no longer than what a TTL of two
// seconds allows for: etcd's own of 1 s. The store raises a TTL below three halves of it, so the shortest lease tells;
// a long enough TTL would be granted as asked, whatever the election timeout is.
func (t *term) electionTimeout(ctx context.Context) (time.Duration, error) {
	id := t.id.Lease(maxLeases) // no other lease has this number
	least, err := t.cfg.Store.Grant(ctx, id, time.Second)
	if err != nil {
		return 0, fmt.Errorf("ask for the shortest lease: %w", err)
	}
	_ = t.cfg.Store.Revoke(ctx, id) // if that fails it ends by itself, in a moment
	if least <= 2*time.Second {
		return 0, nil
	}
	return least * 2 / 3, nil
}

// minRemainingTrust returns the least trust left over all leases.
func (t *term) minRemainingTrust(now Instant) time.Duration {
	least := time.Duration(0)
	for i, l := range t.all() {
		if errors.Is(context.Cause(l.ctx), errReplaced) {
			continue
		}
		left := max(l.deadline().Sub(now), 0)
		if l.lost.Load() {
			left = 0
		}
		if i == 0 || left < least {
			least = left
		}
	}
	return least
}

// stop joins the term's goroutines and ends the trust in its leases. No runner may be left. It must come before any
// further request to the store: until then, the supervisor kills the process at the last deadline.
func (t *term) stop() {
	close(t.stopWatchdog)
	t.group.Wait()
	for _, l := range t.all() {
		l.lose(errTermOver)
	}
	t.notifySupervisor() // should this process end now, its supervisor does the rest
}

// revokeLeases revokes the leases of a stopped term. What can't be revoked in the time given expires by itself.
func (t *term) revokeLeases(ctx context.Context) error {
	ids := make([]LeaseID, len(t.all()))
	for i, l := range t.all() {
		ids[i] = l.id
	}
	err := RevokeTerm(ctx, t.cfg.Store, ids)
	t.revoked = err == nil
	if t.revoked {
		t.notifySupervisor() // who would ask the store for them again, which complains of that in its log
	}
	return err
}

// RevokeTerm revokes the leases of a term whose runners have all ended, the first one, the node lease, before the
// others: once a node's key is gone, its claims are free the moment they vanish. It blocks until all are answered or
// ctx ends, and returns what could not be revoked; that expires by itself.
func RevokeTerm(ctx context.Context, store Store, ids []LeaseID) error {
	if len(ids) == 0 {
		return nil
	}
	if err := store.Revoke(ctx, ids[0]); err != nil {
		return fmt.Errorf("revoke node lease %s: %w", ids[0], err)
	}
	errs := make([]error, len(ids))
	var group sync.WaitGroup
	slots := make(chan struct{}, maxRequests)
	for i, id := range ids[1:] {
		slots <- struct{}{}
		group.Go(func() {
			defer func() { <-slots }()
			if err := store.Revoke(ctx, id); err != nil {
				errs[i] = fmt.Errorf("revoke lease %s: %w", id, err)
			}
		})
	}
	group.Wait()
	return errors.Join(errs...)
}

// leaseWithRoom returns a lease that takes one more claim of this node's own, nil when a new one must be granted first.
// Intake leases are left to others.
func (l *Loop) leaseWithRoom(now Instant) *lease {
	if l.bidLease != nil && l.roomOn(l.bidLease, now) > 0 {
		return l.bidLease
	}
	for _, c := range l.term.all()[1:] {
		if l.roomOn(c, now) > 0 {
			l.bidLease = c
			return c
		}
	}
	return nil
}

// roomOn returns how many more of this node's own bids a lease takes.
func (l *Loop) roomOn(c *lease, now Instant) int {
	if c.intake || c.retired || c == l.leaseMove.next || !c.isTrusted(now, l.term.timing.stop) {
		return 0
	}
	return l.cfg.ClaimsPerLease - c.claims - c.reserved
}

// freeRoom returns how many claims the own leases still take, granted and being granted.
func (l *Loop) freeRoom(now Instant) int {
	n := l.granting * l.cfg.ClaimsPerLease
	for _, c := range l.term.all()[1:] {
		n += l.roomOn(c, now)
	}
	return n
}

// grantAhead asks for leases until there is room for n more claims, and some to spare.
func (l *Loop) grantAhead(n int, now Instant) {
	const spare = defaultClaimsPerLease / 2
	for now >= l.requestRetryAt && l.granting < maxRequests && l.freeRoom(now) < n+spare {
		l.granting++
		l.grantClaimLease(func(c *lease, err error) { l.granting-- })
	}
}

// grantClaimLease asks for one more claim lease and calls then, on the loop, once it is usable or refused.
func (l *Loop) grantClaimLease(then func(*lease, error)) { l.grantLease(l.term.timing.claimTTL, then) }

// grantLease is grant with a given TTL.
func (l *Loop) grantLease(ttl time.Duration, then func(*lease, error)) {
	term := l.term
	id, ok := term.reserveID()
	if !ok {
		l.endTerm(endError, errLeaseIDsExhausted)
		then(nil, errLeaseIDsExhausted)
		return
	}
	ctx, cancel := context.WithTimeout(term.ctx, term.timing.ttl/2)
	l.work.Go(func() {
		c, err := term.grant(ctx, id, ttl)
		cancel()
		l.results <- func() {
			if err == nil {
				c.emptySince = l.cfg.Clock()
				term.add(c)
			} else {
				l.backOffRequests()
			}
			if l.end == nil { // nothing is begun any more that nobody would wait for
				then(c, err)
			}
		}
	})
}

var errLeaseIDsExhausted = errors.New("grant lease: all 65,536 lease numbers of this term are used; it ends, and another begins")

// backOffRequests has the node wait before it asks again: a store that is full refuses at once, as often as it is asked,
// and a watch that lags shows late what was written.
func (l *Loop) backOffRequests() { l.requestRetryAt = l.cfg.Clock().Add(retryInterval) }

// retireLeases revokes leases that are lost, once their claims were rewritten onto other leases, and those that
// nothing has been on for a while. Revoked with its claims, a lease would look like a deletion by hand.
func (l *Loop) retireLeases(now Instant) {
	for i, c := range l.term.all() {
		if i == 0 || c == l.leaseMove.next {
			continue // a node lease ends with the term, or in replaceNodeLease
		}
		empty := c.claims == 0 && c.reserved == 0 && c.runners.Load() == 0
		if empty && !c.retired && !c.intake && now.Sub(c.emptySince) > time.Minute && l.freeRoom(now) > 2*defaultClaimsPerLease {
			c.lose(errRetired)
		}
		if c.lost.Load() && !c.retired {
			c.retired = true
			l.emit(Event{Type: LostLease, Lease: c.id, Reason: context.Cause(c.ctx).Error()})
		}
		if c.retired && !c.revoking && now >= c.revokeAfter && empty {
			l.revokeLease(c)
		}
	}
}

func (l *Loop) revokeLease(c *lease) {
	c.revoking = true
	ctx, cancel := context.WithTimeout(l.term.ctx, l.term.timing.ttl/2)
	l.work.Go(func() {
		err := l.cfg.Store.Revoke(ctx, c.id)
		cancel()
		l.results <- func() {
			c.revoking = false
			if err != nil {
				c.revokeAfter = l.cfg.Clock().Add(retryInterval)
				return
			}
			l.term.remove(c)
		}
	})
}

// renewIntake names a new intake lease once what came on the present one has been started, and it is nearly used up.
func (l *Loop) renewIntake(now Instant) {
	p := l.view.peer(l.cfg.Self.ID)
	c := l.term.index[p.Intake.Lease]
	if l.intake != c && l.intake != nil {
		l.intake.intake = false // from now on own bids may fill it up
	}
	l.intake = c
	if l.nextIntake == c || l.nextIntake != nil && l.nextIntake.lost.Load() {
		l.nextIntake = nil
	}
	gone := c == nil || c.lost.Load()
	switch {
	case l.leaving || l.grantingIntake || l.publishing || now < l.requestRetryAt:
	case !gone && (p.onIntake < max(1, l.cfg.ClaimsPerLease*9/10) || l.hasUnstartedHolds(c, now)):
	case l.nextIntake != nil: // more may have come while it was granted, so the case above is asked again
		l.updateNodeKey(func(n *Node) { n.Intake.Lease = l.nextIntake.id })
	default:
		l.grantingIntake = true
		l.grantClaimLease(func(next *lease, err error) {
			l.grantingIntake = false
			if err == nil {
				next.intake = true
				l.nextIntake = next
			}
		})
	}
}

// hasUnstartedHolds tells whether something on a lease is yet to be started. It looks at the one found last first: looking
// through all of them in each turn would cost more than starting them.
func (l *Loop) hasUnstartedHolds(c *lease, now Instant) bool {
	waits := func(h *hold) bool {
		return h.lease == c && h.run == nil && !h.isBlocked() && now >= h.retry.retryAt && l.holds[h.key] == h
	}
	if l.lastUnstarted != nil && waits(l.lastUnstarted) {
		return true
	}
	for _, h := range l.holds {
		if waits(h) {
			l.lastUnstarted = h
			return true
		}
	}
	l.lastUnstarted = nil
	return false
}

// A term shows itself to others by the node's key: it is created, kept up to date, and says when the node leaves.

// ErrDuplicate says that another live process has this node's id.
var ErrDuplicate = errors.New("another process runs under this node id")

// register registers the node, once the listing is complete: whoever registers has seen what there is, so that
// all plan from the same state.
func (l *Loop) register(now Instant) {
	if l.registered || l.registering || !l.listed || l.leaving {
		return
	}
	if p := l.view.peer(l.cfg.Self.ID); p != nil && p.rev != 0 {
		l.checkDuplicateID(p, now)
		return
	}
	l.registering = true
	term := l.term
	ctx, cancel := context.WithTimeout(term.ctx, term.timing.ttl)
	l.work.Go(func() {
		defer cancel()
		node, timing, err := term.grantNodeLease(ctx)
		l.results <- func() {
			if err != nil {
				l.joinFailed(err)
				return
			}
			term.begin(node, timing)
			if l.end == nil {
				l.grantClaimLease(func(*lease, error) {}) // for own bids
				l.grantClaimLease(l.createKey)
			}
		}
	})
}

// joinFailed has the node try again after a while, under a new term.
func (l *Loop) joinFailed(err error) {
	l.registering = false
	l.endTerm(endError, fmt.Errorf("join cluster: %w", err))
}

// createKey creates the node's key. Of another term it overwrites only a key that says that the term is over: any other
// means that its runners may still run.
func (l *Loop) createKey(intake *lease, err error) {
	if err != nil {
		l.joinFailed(err)
		return
	}
	l.intake, intake.intake = intake, true
	self := l.cfg.Self
	self.Term = l.term.id
	self.TTL = Duration(l.term.timing.ttl)
	if l.cfg.Slack >= 0 {
		self.Silence = Duration(l.term.timing.silence(l.cfg.Slack))
	}
	if l.cfg.StopBudget != defaultStopBudget {
		self.StopBudget = Duration(l.cfg.StopBudget)
	}
	self.Planners = planners
	self.Reads = append([]string{FormArrival, FormOver, FormRuns}, l.cfg.Reads...)
	self.Intake = Intake{Lease: intake.id, Quota: l.cfg.ClaimsPerLease}
	self.Kinds = slices.Sorted(maps.Keys(l.cfg.Runners))
	path := NodePath(self.ID)
	l.enqueue(request{
		op: Op{If: []Guard{{path, l.view.ended.keys[self.ID]}}, Path: path, Value: encodeNode(self), Lease: l.nodeLease().id, Read: []string{UsedPath}},
		then: func(res Result, _ Answer, err error) {
			l.registering = false
			if err != nil || !res.Done {
				l.joinFailed(errors.Join(errors.New("the node's key was not created"), err))
				return
			}
			l.registered = true
			l.backoff.recordStart()
			l.used.onRead(res.Read[0])
			t := l.term.timing
			l.emit(Event{Type: TermStarted, Term: l.term.id, TTL: t.ttl, Margin: t.margin, Election: t.election})
		},
	})
}

// checkDuplicateID deals with a key under this node's id that this term has not written. An earlier term whose process is
// proven dead, or that was this process's own, is revoked at once; otherwise the lease must expire first, and if
// somebody renews it, that process is alive and this one must not run.
func (l *Loop) checkDuplicateID(p *peer, now Instant) {
	verdict := l.cfg.Judge(p.Life)
	if _, own := l.pastTerms[p.Term]; own {
		verdict = Dead
	}
	switch {
	case verdict == Dead && now < l.nextRevokeAt:
	case verdict == Dead:
		l.nextRevokeAt = now.Add(time.Second) // by then the watch has told of it
		l.revokeDeadTerm(p)
	case verdict == Alive && !p.Leaving:
		l.endTerm(endDuplicate, fmt.Errorf("%w: node %s is alive%s (pid %d)", ErrDuplicate, p.id, p.addressSuffix(), p.Life.PID))
	case l.duplicateSince == 0 || l.duplicateTerm != p.Term:
		l.duplicateSince, l.duplicateTerm = now, p.Term
		l.emit(Event{Type: TermWaiting, Node: p.id, Err: fmt.Errorf(
			"join cluster: node %s is registered%s and can't be proven dead from here; waiting for its lease to end", p.id, p.addressSuffix())})
	case now.Sub(l.duplicateSince) > 2*(time.Duration(p.TTL)+l.cfg.ElectionTimeout) && !p.Leaving:
		l.endTerm(endDuplicate, fmt.Errorf("%w: node %s%s keeps renewing its lease", ErrDuplicate, p.id, p.addressSuffix()))
	}
}

// addressSuffix says for people where a node's HTTP side is reached, if it has one.
func (p *peer) addressSuffix() string {
	if p.Address == "" {
		return ""
	}
	return " at " + p.Address
}

// revokeDeadTerm revokes the leases of a term whose process has ended, node lease first.
func (l *Loop) revokeDeadTerm(p *peer) {
	l.registering = true
	ids := append([]LeaseID{p.Lease, p.Intake.Lease}, l.view.leasesOf(p.Term)...)
	ctx, cancel := context.WithTimeout(l.term.ctx, l.term.timing.ttl)
	term, end := p.Term, l.pastTerms[p.Term]
	l.work.Go(func() {
		l.recordTermEnd(ctx, term, end)
		err := RevokeTerm(ctx, l.cfg.Store, ids)
		cancel()
		l.results <- func() {
			l.registering = false
			if err != nil {
				l.joinFailed(err)
				return
			}
			if _, own := l.pastTerms[term]; !own { // TermEnded has reported an own term
				l.emit(Event{Type: TermWaiting, Node: p.id, Err: errDeadTermRevoked})
			}
		}
	})
}

var errDeadTermRevoked = errors.New("the leases of an earlier, dead process of this node were revoked")

// updateNodeKey rewrites this node's key, once the view shows what was written last.
func (l *Loop) updateNodeKey(change func(*Node)) {
	p := l.view.peer(l.cfg.Self.ID)
	if l.publishing || l.cfg.Clock() < l.requestRetryAt || p.rev < l.nodeKeyRev {
		return
	}
	l.publishing = true
	next := p.Node
	change(&next)
	l.enqueue(request{
		op: Op{
			If:   []Guard{{NodePath(p.id), p.rev}},
			Path: NodePath(p.id), Value: encodeNode(next), Lease: l.nodeLease().id,
		},
		then: func(res Result, ans Answer, _ error) {
			l.publishing = false
			if !res.Done {
				l.backOffRequests()
				return
			}
			l.nodeKeyRev = ans.Rev
		},
	})
}

func encodeNode(n Node) []byte {
	text, err := json.Marshal(n)
	if err != nil {
		panic(err) // strings, numbers and maps of them always encode
	}
	return text
}

// leavingSeen tells whether the view has come to the revision at which this node's key says that it is leaving: by then
// nobody hands it anything more, and the plan says who is to have what it holds.
func (l *Loop) leavingSeen() bool {
	p := l.view.peer(l.cfg.Self.ID)
	return p != nil && p.Leaving && l.view.rev >= p.rev
}

// leaveCluster says that this node is leaving, and ends the term when all that can be handed off has been, and what nobody
// takes over has finished what it was at: the end of the term would cut that short. After DrainTimeout all
// runners are stopped, and have StopGrace to return.
func (l *Loop) leaveCluster(now Instant) {
	draining := now < l.leaveDeadline
	switch {
	case !l.registered || now >= l.leaveDeadline.Add(l.cfg.StopGrace):
		l.endTerm(endLeaving, nil)
	case draining && !l.leavingSeen():
		l.updateNodeKey(func(n *Node) { n.Leaving = true })
	default:
		for _, h := range l.holds {
			if draining && (h.slot.target != nil || h.isMoving()) {
				return
			}
		}
		l.closingSince = cmp.Or(l.closingSince, now)
		running := false
		for _, h := range l.holds {
			if h.run != nil {
				l.stopRun(h, ErrLeaving, now)
				running = true
			}
		}
		if !running {
			l.endTerm(endLeaving, nil)
		}
	}
}

// isEvacuating tells whether all that this node holds is to go to others: it is leaving, as everybody knows by now, or
// an operator has it drained.
func (l *Loop) isEvacuating() bool {
	return l.leaving && l.leavingSeen() || l.view.peer(l.cfg.Self.ID).draining
}

// acknowledgeDrain says in this node's key which drain it carries out, once no bid of its own is under way. A hand-off
// is guarded by that key's revision, so those that were sent before their senders knew of the drain fail: from here on,
// what this node holds only gets less.
func (l *Loop) acknowledgeDrain() {
	drain := l.view.drainRev(l.cfg.Self.ID)
	if l.view.peer(l.cfg.Self.ID).Draining == drain || l.leaving || drain != 0 && len(l.pendingBids) > 0 {
		return
	}
	l.updateNodeKey(func(n *Node) { n.Draining = drain })
}

// An etcd leader that was paused for longer than a TTL finds all leases expired when it resumes, and may revoke them
// although its successor has been renewing them. Holders would then still run while their keys are free.
//
// That leader doesn't know the leases granted since it was deposed. So after each election, a node moves its key to a
// new lease, and so does the holder of a lock (lockleases.go). Claims can't move, because a write changes their epoch.
// But with their node's key in place, revoked claims count as deleted under a live holder, and others wait (blindFor).

// nodeLeaseMove is the state of the replacement of an inherited node lease.
type nodeLeaseMove struct {
	next     *lease // granted, and not yet seen to carry the node's key
	used     bool   // the key may be on next
	granting bool
	attempts int
	retryAt  Instant
}

var errReplaced = errors.New("the lease was replaced")

// leaseMoveDelay returns the delay after a failed attempt to move a key. The old leader may resume a TTL after it was
// paused, so the delay stays below a second at first. It grows only during a lasting fault, such as a full store.
func leaseMoveDelay(failures int) time.Duration {
	const attemptsPerLevel = 30
	return retryDelay(min(failures/attemptsPerLevel, maxBacklogLevel))
}

// nodeLease returns the lease on which this node puts its own keys.
func (l *Loop) nodeLease() *lease {
	if l.leaseMove.used {
		return l.leaseMove.next
	}
	return l.term.all()[0]
}

// replaceNodeLease takes the next step in moving the node's key off an inherited lease.
func (l *Loop) replaceNodeLease(now Instant) {
	m, old := &l.leaseMove, l.term.all()[0]
	switch {
	case !times.IsClosed(old.inherited) || m.granting:
	case m.next == nil:
		if now >= m.retryAt {
			l.grantNextNodeLease()
		}
	case !m.used && m.next.lost.Load():
		m.next = nil
	case !m.used && m.next.deadline() < old.deadline(): // a slow grant must not shorten the node's trust
	case l.view.peer(l.cfg.Self.ID).Lease != m.next.id:
		m.used = true
		l.updateNodeKey(func(*Node) {})
	default:
		l.term.promote(m.next)
		old.lose(errReplaced)
		old.retired = true
		l.failures.changed = l.failures.changed || len(l.failures.own) > 0 // their key goes with the old lease
		*m = nodeLeaseMove{}
	}
}

func (l *Loop) grantNextNodeLease() {
	m := &l.leaseMove
	m.granting = true
	l.grantLease(l.term.timing.ttl, func(next *lease, _ error) {
		m.next, m.granting = next, false
		m.retryAt = l.cfg.Clock().Add(leaseMoveDelay(m.attempts))
		m.attempts++
	})
}

// nodeLeaseLoss returns why a lease that may carry the node's key is lost, or nil.
func (l *Loop) nodeLeaseLoss() error {
	for _, c := range []*lease{l.term.all()[0], l.nodeLease()} {
		if c.lost.Load() {
			return context.Cause(c.ctx)
		}
	}
	return nil
}
