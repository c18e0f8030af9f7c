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

	"github.com/drm-cluster/drm/internal/base/limit"
)

// defaultClaimsPerLease is the default of Config.ClaimsPerLease. etcd deletes all keys of a lease in one step that
// blocks other requests.
const defaultClaimsPerLease = 1000

// maxLeases is how many leases a term can number in 16 bits. One more number is reserved for term.electionTimeout.
const maxLeases = 1<<16 - 1

// term is one lifetime of a node's leases. Its goroutines renew the leases and enforce their deadlines; stop joins
// them.
type term struct {
	id     TermID
	cfg    *Config
	timing timing
	ctx    context.Context // ends with the term; every lease's and so every runner's context derives from it
	cancel context.CancelCauseFunc
	// values has the values of Loop.Run's context, for runners; nil in a Locker. It is not the parent of ctx, because
	// gRPC would send its metadata to the store.
	values context.Context
	// leaving is closed when Loop.Run's context ends; nil in a Locker.
	leaving <-chan struct{}
	// lockPath is Locker.lastPath, which confirmLeader reads, or nil in a node. The term of a Locker has no loop, view
	// or node key, and a lease without a runner is a waiter's.
	lockPath *atomic.Pointer[string]

	leases   atomic.Pointer[[]*lease] // copy-on-write, written by the loop; leases[0] is the node lease
	index    map[LeaseID]*lease       // the same leases by id; owned by the loop
	reserved atomic.Int32             // count of lease numbers allocated
	turnedAt atomic.Int64             // Instant of the loop's last turn
	freshAt  atomic.Int64             // Instant of the last linearizable read; a node's view is complete up to it

	brake      limit.Brake    // set by the watchdog; runners find it in values
	conditions conditionCache // shared by the term's runs
	reportMu   sync.Mutex     // orders the calls of Config.ReportLeases, so that an old deadline never replaces a newer one

	wake         chan struct{}                      // wakes the loop; capacity 1
	stopRenewing chan struct{}                      // closed to stop renewing
	stopWatchdog chan struct{}                      // closed to stop the watchdog, once no runner is left
	endRest      atomic.Pointer[context.CancelFunc] // see restWatchdog
	group        sync.WaitGroup
	revoked      bool // all leases were revoked; set after the goroutines have ended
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

// begin installs the node lease and its timing, and starts the renewal and watchdog goroutines.
func (t *term) begin(node *lease, timing timing) {
	t.timing = timing
	t.turnedAt.Store(int64(t.cfg.Clock()))
	raiseInstant(&t.freshAt, node.requestedAt)
	t.add(node)
	t.group.Go(t.watchdog)
	t.group.Go(t.renewLoop)
}

func (t *term) all() []*lease { return *t.leases.Load() }

// reserveID allocates the next lease id, and notifies the supervisor before the store can know it. It returns false if
// the term's numbers are exhausted. Numbers are never reused, because a delayed request may name one.
func (t *term) reserveID() (LeaseID, bool) {
	n := int(t.reserved.Load())
	if n == maxLeases {
		return 0, false
	}
	t.reserved.Add(1)
	t.notifySupervisor()
	return t.id.Lease(n), true
}

// add starts renewing and watching l, and notifies the supervisor.
func (t *term) add(l *lease) {
	next := append(append([]*lease{}, t.all()...), l)
	t.leases.Store(&next)
	t.index[l.id] = l
	t.alertWatchdog()
	context.AfterFunc(l.ctx, t.alertWatchdog)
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

// remove deletes a lease from the term's list and index.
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

// grant requests a lease. Trust counts from before the first request, which covers retries inside Store.Grant.
func (t *term) grant(ctx context.Context, id LeaseID, ttl time.Duration) (*lease, error) {
	sentAt := t.cfg.Clock()
	if _, err := t.cfg.Store.Grant(ctx, id, ttl); err != nil {
		return nil, fmt.Errorf("grant lease %s: %w", id, err)
	}
	return t.newTrustedLease(id, sentAt, t.timing)
}

// newTrustedLease returns the lease for a successful grant. It fails if the grant was so slow that trust has already
// expired, since that deadline would make the supervisor kill a process that holds nothing.
func (t *term) newTrustedLease(id LeaseID, sentAt Instant, timing timing) (*lease, error) {
	l, now := newLease(t.ctx, id, sentAt, timing.window), t.cfg.Clock()
	if !l.isTrusted(now, timing.stop) {
		return nil, fmt.Errorf("grant lease %s: it took %v, longer than the trust window of %v", id, now.Sub(sentAt), timing.window-timing.stop)
	}
	return l, nil
}

// grantNodeLease requests the node lease and returns it with the timing to use. A TTL longer than requested indicates a
// long election timeout. If that leaves too little trust, the lease is requested again with a longer TTL.
func (t *term) grantNodeLease(ctx context.Context) (*lease, timing, error) {
	timing := t.timing
	election, err := t.electionTimeout(ctx)
	if err != nil {
		return nil, timing, err
	}
	if election > timing.election {
		timing = newTiming(t.cfg.TTL, election, t.cfg.StopBudget)
	}
	id, _ := t.reserveID() // the first id is always available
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

// electionTimeout returns an upper bound on the store's election timeout, or 0 if the store grants a TTL of two
// seconds, as etcd does with its default of 1 s. The store raises any TTL to at least 1.5 election timeouts, so a grant
// of the shortest lease reveals it. A normal TTL would be granted unchanged.
func (t *term) electionTimeout(ctx context.Context) (time.Duration, error) {
	id := t.id.Lease(maxLeases) // no other lease has this number
	least, err := t.cfg.Store.Grant(ctx, id, time.Second)
	if err != nil {
		return 0, fmt.Errorf("grant the shortest lease, to measure etcd's election timeout: %w", err)
	}
	_ = t.cfg.Store.Revoke(ctx, id) // if this fails, the lease expires shortly
	if least <= 2*time.Second {
		return 0, nil
	}
	return least * 2 / 3, nil
}

// minRemainingTrust returns the shortest remaining trust of the term's leases, ignoring a replaced node lease.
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
	t.alertWatchdog()
	t.group.Wait()
	for _, l := range t.all() {
		l.lose(errTermOver)
	}
	t.notifySupervisor() // if this process exits now, the supervisor ends the term
}

// revokeLeases revokes the leases of a stopped term. Leases that aren't revoked before ctx ends expire by themselves.
func (t *term) revokeLeases(ctx context.Context) error {
	ids := make([]LeaseID, len(t.all()))
	for i, l := range t.all() {
		ids[i] = l.id
	}
	err := RevokeTerm(ctx, t.cfg.Store, ids)
	t.revoked = err == nil
	if t.revoked {
		t.notifySupervisor() // or it would revoke them again, which etcd logs as a warning
	}
	return err
}

// RevokeTerm revokes the leases of a term whose runners have all returned. It revokes ids[0], the node lease, first:
// once a node's key is gone, its claims are free as soon as they are deleted. It blocks until all responses have
// arrived or ctx ends. The error names the leases that could not be revoked; they expire by themselves.
func RevokeTerm(ctx context.Context, store Store, ids []LeaseID) error {
	if len(ids) == 0 {
		return nil
	}
	if err := store.Revoke(ctx, ids[0]); err != nil {
		return fmt.Errorf("revoke node lease %s: %w", ids[0], err)
	}
	return revokeAll(ctx, store, ids[1:])
}

// revokeAll revokes leases concurrently. It blocks until all responses have arrived or ctx ends.
func revokeAll(ctx context.Context, store Store, ids []LeaseID) error {
	errs := make([]error, len(ids))
	var group sync.WaitGroup
	slots := make(chan struct{}, maxRequests)
	for i, id := range ids {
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

// leaseWithRoom returns a lease that can carry one more of this node's own claims, or nil if a new one must be granted
// first. Intake leases are reserved for hand-offs.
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

// roomOn returns how many more of this node's own claims c can carry.
func (l *Loop) roomOn(c *lease, now Instant) int {
	if c.intake || c.retired || c == l.leaseMove.next || l.isInherited(c) || !c.isTrusted(now, l.term.timing.stop) {
		return 0
	}
	return l.cfg.ClaimsPerLease - c.claims - c.reserved
}

// freeRoom returns how many more claims the term's leases can carry, including leases being granted.
func (l *Loop) freeRoom(now Instant) int {
	n := l.granting * l.cfg.ClaimsPerLease
	for _, c := range l.term.all()[1:] {
		n += l.roomOn(c, now)
	}
	return n
}

// grantAhead requests leases until there is room for n more claims plus a reserve.
func (l *Loop) grantAhead(n int, now Instant) {
	const spare = defaultClaimsPerLease / 2
	for now >= l.requestRetryAt && l.granting < maxRequests && l.freeRoom(now) < n+spare {
		l.granting++
		l.grantClaimLease(func(c *lease, err error) { l.granting-- })
	}
}

// grantClaimLease requests one claim lease. It calls then on the loop with the result, unless the term has ended
// meanwhile.
func (l *Loop) grantClaimLease(then func(*lease, error)) { l.grantLease(l.term.timing.claimTTL, then) }

// grantLease is grantClaimLease with the given TTL.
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
			if l.end == nil { // start no new work in a term that is closing
				then(c, err)
			}
		}
	})
}

var errLeaseIDsExhausted = errors.New("grant lease: all 65,536 lease numbers of this term are used; the node rejoins under a new term")

// backOffRequests delays the next grant, probe or write of the node's key. A full store rejects requests immediately,
// which would cause a busy loop, and a lagging watch shows a write late.
func (l *Loop) backOffRequests() { l.requestRetryAt = l.cfg.Clock().Add(retryInterval) }

// retireLeases revokes leases that are lost, once their claims were rewritten onto other leases, and spare leases that
// have been empty for a minute. Revoking a lease with claims would look like a deletion by an operator.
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

// revokeLease revokes c in the background and then removes it from the term. After a failure, retireLeases retries.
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

// renewIntake announces a new intake lease if the current one is lost or inherited, or if it is nearly full and all
// resources on it have started.
func (l *Loop) renewIntake(now Instant) {
	p := l.view.peer(l.cfg.Self.ID)
	c := l.term.index[p.Intake.Lease]
	if l.intake != c && l.intake != nil {
		l.intake.intake = false // this node's own bids may now fill it
	}
	l.intake = c
	if l.nextIntake == c || l.nextIntake != nil && l.nextIntake.lost.Load() {
		l.nextIntake = nil
	}
	gone := c == nil || c.lost.Load() || l.isInherited(c)
	switch {
	case l.leaving || l.grantingIntake || l.publishing || now < l.requestRetryAt:
	case !gone && (p.onIntake < max(1, l.cfg.ClaimsPerLease*9/10) || l.hasUnstartedHolds(c, now)):
	case l.nextIntake != nil: // claims may have arrived during the grant, so the case above is checked first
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

// hasUnstartedHolds reports whether a hold on c is waiting to start. It first checks the hold that it found last,
// because scanning all holds in each turn would cost more than starting them.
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

// The following functions manage the node's key, through which other nodes know the term: they create it, update it,
// and mark the node as leaving.

// ErrDuplicate means that another live process has this node's id.
var ErrDuplicate = errors.New("another process runs under this node id")

// register starts to join the cluster: it grants the first leases and then creates the node's key. It waits for the
// first listing to complete, so that all registered nodes plan from the same state.
//
// The key that it overwrites may be the only proof that the claims of an ended term are free. A node that lists later
// would wait for their leases to expire, so register revokes those first.
func (l *Loop) register(now Instant) {
	if l.registered || l.registering || !l.listed || l.leaving {
		return
	}
	if p := l.view.peer(l.cfg.Self.ID); p != nil && p.rev != 0 {
		l.checkDuplicateID(p, now)
		return
	}
	if l.waitsForOldNode() {
		return
	}
	l.registering = true
	term, stale := l.term, l.view.findStaleLeases(l.cfg.Self.ID)
	ctx, cancel := context.WithTimeout(term.ctx, term.timing.ttl)
	l.work.Go(func() {
		defer cancel()
		if err := revokeAll(ctx, l.cfg.Store, stale); err != nil {
			l.results <- func() { l.joinFailed(err) }
			return
		}
		node, timing, err := term.grantNodeLease(ctx)
		l.results <- func() {
			if err != nil {
				l.joinFailed(err)
				return
			}
			term.begin(node, timing)
			if l.end == nil {
				l.grantClaimLease(func(*lease, error) {}) // for this node's bids
				l.grantClaimLease(l.createKey)
			}
		}
	})
}

// joinFailed ends the term, so that the node retries under a new one after a backoff.
func (l *Loop) joinFailed(err error) {
	l.registering = false
	l.endTerm(endError, fmt.Errorf("join cluster: %w", err))
}

// createKey creates the node's key once the intake lease is granted. It overwrites another term's key only if that has
// Over set, because otherwise the term's runners may still be active.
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
	self.Reads = Formats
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

// checkDuplicateID handles a key with this node's id that this term has not written. If the key's term was this
// process's own, or its process is proven dead, its leases are revoked immediately. Otherwise this node waits for the
// lease to expire. If the lease keeps being renewed, the other process is alive, and the term ends with ErrDuplicate.
func (l *Loop) checkDuplicateID(p *peer, now Instant) {
	liveness := l.cfg.Judge(p.Process)
	if _, own := l.pastTerms[p.Term]; own {
		liveness = Dead
	}
	switch {
	case liveness == Dead && now < l.nextRevokeAt:
	case liveness == Dead:
		l.nextRevokeAt = now.Add(time.Second) // by then the watch has delivered the deletion
		l.revokeDeadTerm(p)
	case liveness == Alive && !p.Leaving:
		l.endTerm(endDuplicate, fmt.Errorf("%w: node %s is alive%s (pid %d)", ErrDuplicate, p.id, p.addressSuffix(), p.Process.PID))
	case l.duplicateSince == 0 || l.duplicateTerm != p.Term:
		l.duplicateSince, l.duplicateTerm = now, p.Term
		l.emit(Event{Type: TermWaiting, Node: p.id, Err: fmt.Errorf(
			"join cluster: node %s is registered%s and can't be proven dead from here; waiting for its lease to expire", p.id, p.addressSuffix())})
	case l.view.measureSteadyTime(l.duplicateSince) > 2*(time.Duration(p.TTL)+l.cfg.ElectionTimeout) && !p.Leaving:
		l.endTerm(endDuplicate, fmt.Errorf("%w: node %s%s keeps renewing its lease", ErrDuplicate, p.id, p.addressSuffix()))
	}
}

// measureSteadyTime returns for how long after since the store is proven to have responded, under one leader and
// without an outage. A lease that nobody renews expires only in such a time, because each election extends all leases.
func (v *view) measureSteadyTime(since Instant) time.Duration {
	return v.freshAt.Sub(max(since, v.leaderSince, v.outageEndedAt))
}

// addressSuffix returns " at host:port" for use in messages, or "" if the node has no HTTP listener.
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
			if _, own := l.pastTerms[term]; !own { // TermEnded has already reported this node's own terms
				l.emit(Event{Type: TermWaiting, Node: p.id, Err: errDeadTermRevoked})
			}
		}
	})
}

var errDeadTermRevoked = errors.New("the leases of an earlier, dead process of this node were revoked")

// updateNodeKey applies change to this node's record, brings Inherited up to date, and writes the record by
// compare-and-swap. It does nothing while a write is in flight or backing off, or until the view shows the previous
// write, so callers repeat it each turn.
func (l *Loop) updateNodeKey(change func(*Node)) {
	p := l.view.peer(l.cfg.Self.ID)
	if l.publishing || l.cfg.Clock() < l.requestRetryAt || p.rev < l.nodeKeyRev {
		return
	}
	l.publishing = true
	next := p.Node
	next.Inherited = l.inheritedInUse()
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

// leavingSeen reports whether the view has reached the revision at which this node's key was marked as leaving. From
// then on no hand-off to the node succeeds, and the plan has targets for its resources.
func (l *Loop) leavingSeen() bool {
	p := l.view.peer(l.cfg.Self.ID)
	return p != nil && p.Leaving && l.view.rev >= p.rev
}

// leaveCluster takes the next step of leaving. It marks the node as leaving, waits until all resources with a target
// are handed off, and stops the rest. It ends the term only after these have returned, because that would cancel
// Claim.Held. After DrainTimeout all runners are stopped, and have StopGrace to return.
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

// isEvacuating reports whether this node should hand off all of its resources, because its key is marked as leaving or
// an operator is draining it.
func (l *Loop) isEvacuating() bool {
	return l.leaving && l.leavingSeen() || l.view.peer(l.cfg.Self.ID).draining
}

// acknowledgeDrain records in this node's key which drain it is executing, once none of its bids is in flight.
// Hand-offs are guarded by that key's revision, so those sent before their senders saw the drain fail. From then on the
// node receives no resources.
func (l *Loop) acknowledgeDrain() {
	drain := l.view.drainRev(l.cfg.Self.ID)
	if l.view.peer(l.cfg.Self.ID).Draining == drain || l.leaving || drain != 0 && len(l.pendingBids) > 0 {
		return
	}
	l.updateNodeKey(func(n *Node) { n.Draining = drain })
}
