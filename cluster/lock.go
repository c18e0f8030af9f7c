package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
)

// A lock is a queue of keys, and the oldest key holds it (lockqueue.go). Each attempt to take a lock puts its key on a
// lease of its own, and releases it by revoking that lease. So a delayed put fails, and a failed release affects no
// other lock. The leases belong to a term, which renews them, ends trust in them and reports their deadline to the
// supervisor exactly as for claims.

// LockerConfig configures a Locker. Node, Store, ReadPosition, Follow and Clock are required.
type LockerConfig struct {
	Node  string // shown as holder or waiter
	Store Store
	// ReadPosition answers a query with a linearizable read. It fails by itself if the store doesn't respond.
	ReadPosition func(context.Context, PositionQuery) (Position, error)
	// Follow delivers the changes after a revision of the keys whose paths begin with below, as Store.Follow does for
	// the control range. It lists the keys if it can't tell their changes.
	Follow func(ctx context.Context, below string, after int64, out chan<- Batch) error

	// Clock, SleepUntil, TTL, Slack, StopBudget, Exit and SurvivesSuspension are as in Config.
	Clock              func() Instant
	SleepUntil         func(context.Context, Instant)
	TTL, Slack         time.Duration
	StopBudget         time.Duration
	Exit               func(error)
	SurvivesSuspension bool
	// NewLeaseReporter returns a Config.ReportLeases for exclusive use by one term, or nil if there is no supervisor.
	// NewLeaseReporter may be nil.
	NewLeaseReporter func() func(LeaseReport)
	// Retrying is called when a call of Lock queues again for the first time, with the reason. It may be nil.
	Retrying func(name string, err error)
}

// ErrLockerClosed is returned by Lock once Close was called.
var ErrLockerClosed = errors.New("the locker is closed")

// ErrLocked means that another caller holds the lock. The error that wraps it names the holder.
var ErrLocked = errors.New("locked")

var (
	errBackingOff = errors.New("backing off, because the store was slow or unreachable")
	errTryTimeout = fmt.Errorf("no result from etcd within %v", tryTimeout)
)

const (
	// Lock waits for its release for up to releaseWait, or releaseGrace once its context has ended. The release then
	// continues in the background.
	releaseWait  = time.Second
	releaseGrace = 100 * time.Millisecond
	// tryTimeout bounds TryLock until it calls its function. It outlasts an election in etcd.
	tryTimeout = 4 * time.Second
)

// Locker takes named locks for one process, which need not be a node. Its methods may be called concurrently.
type Locker struct {
	cfg        LockerConfig
	termConfig Config

	closing   context.Context // ends when Close is called
	close     context.CancelCauseFunc
	releasing context.Context // ends when Close gives up on releases
	abandon   context.CancelFunc
	calls     sync.WaitGroup // of Lock
	releases  sync.WaitGroup
	opening   chan struct{} // a semaphore: one caller at a time begins a term
	// lastPath is the lock key that was written last. The store's user may lack permission to read any other.
	lastPath atomic.Pointer[string]

	mu             sync.Mutex       // also guards the leases of all terms
	current        *lockTerm        // that new attempts use; nil: they begin one
	revoking       map[LeaseID]bool // leases whose release is in progress
	spareReporters []func(LeaseReport)
	backoff        backoff // while current is nil, it belongs to the holder of opening
}

// lockTerm is a term whose leases carry lock keys. It ends when it is not current and no attempt uses it.
type lockTerm struct {
	*term
	attempts int
}

// NewLocker returns a Locker. It makes no request before the first Lock. Close must be called.
func NewLocker(cfg LockerConfig) *Locker {
	k := &Locker{cfg: cfg, opening: make(chan struct{}, 1), revoking: map[LeaseID]bool{}}
	c := &k.termConfig
	*c = Config{
		Store: cfg.Store, Clock: cfg.Clock, TTL: cfg.TTL, Slack: cfg.Slack, StopBudget: cfg.StopBudget,
		SleepUntil: cfg.SleepUntil, Exit: cfg.Exit, SurvivesSuspension: cfg.SurvivesSuspension,
	}
	c.setDefaults()
	// A lock falls free when its lease expires, so the TTL must cover the slack.
	c.TTL = max(c.TTL, shortestTTL(func(t timing) bool { return t.silence(c.Slack) <= t.ttl }))
	k.closing, k.close = context.WithCancelCause(context.Background())
	k.releasing, k.abandon = context.WithCancel(context.Background())
	return k
}

// Lock waits for its turn at the lock name, calls f, releases the lock, and returns the error of f. A waiter that loses
// its place, as in an outage of the store, queues again. Lock returns without calling f only when ctx ends, the Locker
// is closed, or the store refuses the request. If ctx ends behind another caller, the error also matches ErrLocked.
//
// held ends when the lock is lost, and its Err checks the clock, like that of Claim.Held. f must then return within the
// stop budget, or the process is terminated. epoch is a fencing token that grows from holder to holder.
func (k *Locker) Lock(ctx context.Context, name string, f func(held context.Context, epoch int64) error) error {
	return k.runLocked(ctx, lockRequest{name: name, f: f})
}

// TryLock is like Lock, but returns ErrLocked instead of waiting for a holder. It returns another error after a few
// seconds if the store doesn't respond.
func (k *Locker) TryLock(ctx context.Context, name string, f func(held context.Context, epoch int64) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timeout := time.AfterFunc(tryTimeout, func() { cancel(errTryTimeout) })
	defer timeout.Stop()
	return k.runLocked(ctx, lockRequest{name: name, try: true, f: func(held context.Context, epoch int64) error {
		timeout.Stop() // it would cut the wait for the release short
		return f(held, epoch)
	}})
}

// lockRequest is one call of Lock or TryLock.
type lockRequest struct {
	name string
	try  bool
	f    func(held context.Context, epoch int64) error
}

// runLocked repeats attempts until one has a result.
func (k *Locker) runLocked(ctx context.Context, req lockRequest) error {
	if err := k.enterCall(); err != nil {
		return err
	}
	defer k.calls.Done()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(k.closing, func() { cancel(ErrLockerClosed) })()
	for failures := 0; ctx.Err() == nil; failures++ {
		called, err := k.attempt(ctx, req)
		if called || errors.Is(err, ErrRefused) || errors.Is(err, ErrLocked) {
			return err
		}
		if failures == 0 && !req.try && k.cfg.Retrying != nil && ctx.Err() == nil && k.closing.Err() == nil {
			k.cfg.Retrying(req.name, err)
		}
		_ = times.Sleep(ctx, retryDelay(min(failures, maxFailureLevel))/4) // the loop checks ctx
	}
	return context.Cause(ctx)
}

// enterCall registers a call of Lock for Close to wait for. It fails if the Locker is closed.
func (k *Locker) enterCall() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.closing.Err() != nil {
		return ErrLockerClosed
	}
	k.calls.Add(1)
	return nil
}

// attempt queues once, on a new lease, and calls req.f if its turn comes.
func (k *Locker) attempt(ctx context.Context, req lockRequest) (called bool, err error) {
	t, l, err := k.grantLease(ctx)
	if err != nil {
		return false, err
	}
	held := newLockLeases(t, l)
	var explained chan error // the holder is looked up during the release, so that their waits don't add up
	defer func() {
		if explained != nil {
			err = <-explained
		}
	}()
	defer k.release(ctx, held)
	defer context.AfterFunc(k.closing, func() { held.lose(ErrLockerClosed) })()
	waiting, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(held, func() { cancel(context.Cause(held)) })()
	q := newLockQueue(&k.cfg, held, req.name)
	if req.try {
		k.mu.Lock()
		q.try, q.revoking = true, maps.Clone(k.revoking)
		k.mu.Unlock()
	}
	defer q.stopFollowing()
	if err := q.awaitTurn(waiting); err != nil {
		if ctx.Err() != nil && !req.try && q.position.Ahead.Path != "" {
			explained = make(chan error)
			go func() { explained <- q.explainWait(ctx) }()
		}
		return false, err
	}
	held.newest().enforceDeadline()
	defer held.liftDeadlines()
	_ = k.replaceInheritedLease(waiting, q) // replaceLeases retries; a full store must not block the queue
	defer k.replaceLeases(q)()
	if held.Err() != nil { // the process was paused since its turn came
		return false, context.Cause(held)
	}
	if ctx.Err() != nil {
		return false, context.Cause(ctx)
	}
	return true, req.f(held, q.epoch)
}

// grantLease returns a new lease that is being renewed, and its term. The caller must release it.
func (k *Locker) grantLease(ctx context.Context) (*lockTerm, *lease, error) {
	select {
	case k.opening <- struct{}{}:
	case <-ctx.Done():
		return nil, nil, context.Cause(ctx)
	}
	t, id := k.reserveLease()
	if t == nil {
		defer func() { <-k.opening }()
		if err := k.awaitRetry(ctx); err != nil {
			return nil, nil, err
		}
		return k.beginTerm(ctx)
	}
	<-k.opening
	ctx, cancel := context.WithTimeout(ctx, t.timing.ttl/2)
	defer cancel()
	began := time.Now()
	l, err := t.grant(ctx, id, t.timing.ttl)
	if err != nil {
		if suggestsOverload(began) {
			k.failTerm(t)
		}
		k.endAttempt(t, nil) // a lease that was granted after all has no key, and expires
		return nil, nil, err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	t.add(l)
	return t, l, nil
}

// suggestsOverload reports whether a grant that has just failed was slow. A grant that was refused or cancelled
// immediately must not delay other calls of Lock.
func suggestsOverload(began time.Time) bool { return time.Since(began) >= promptLatency }

// awaitRetry waits until a term may begin. It fails after a TTL, so that Lock reports why it is waiting.
func (k *Locker) awaitRetry(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, k.termConfig.TTL, errBackingOff)
	defer cancel()
	return k.backoff.awaitRetry(ctx, k.cfg.Store, k.termConfig.TTL)
}

// failTerm makes later attempts back off and begin a new term, which measures the store's election timeout again. The
// caller has an attempt on t.
func (k *Locker) failTerm(t *lockTerm) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.current == t {
		k.current = nil
		k.backoff.recordFailure()
	}
}

// reserveLease counts an attempt on the current term and reserves a lease id for it. It returns a nil term if there is
// no current one.
func (k *Locker) reserveLease() (*lockTerm, LeaseID) {
	k.mu.Lock()
	defer k.mu.Unlock()
	t := k.current
	if t == nil {
		return nil, 0
	}
	t.attempts++
	id, _ := t.reserveID() // the current term has one left
	if t.reserved.Load() == maxLeases {
		k.current = nil
	}
	return t, id
}

// beginTerm begins a term, makes it the current one, and returns it with its first lease.
func (k *Locker) beginTerm(ctx context.Context) (*lockTerm, *lease, error) {
	cfg := k.termConfig
	cfg.ReportLeases = k.takeReporter()
	t := &lockTerm{term: newTerm(&cfg, nil), attempts: 1}
	t.lockPath = &k.lastPath
	ctx, cancel := context.WithTimeout(ctx, t.timing.ttl)
	defer cancel()
	began := time.Now()
	l, timing, err := t.grantNodeLease(ctx)
	if err != nil {
		if suggestsOverload(began) {
			k.backoff.recordFailure()
		}
		k.endAttempt(t, nil)
		return nil, nil, err
	}
	t.begin(l, timing)
	k.mu.Lock()
	defer k.mu.Unlock()
	k.current = t
	k.backoff.recordStart()
	return t, l, nil
}

// takeReporter returns the callback through which a new term reports its leases and trust deadline to the supervisor.
// Callbacks are reused, because a supervisor opens a connection for each.
func (k *Locker) takeReporter() (reporter func(LeaseReport)) {
	k.mu.Lock()
	if last := len(k.spareReporters) - 1; last >= 0 {
		reporter, k.spareReporters = k.spareReporters[last], k.spareReporters[:last]
	}
	k.mu.Unlock()
	if reporter == nil && k.cfg.NewLeaseReporter != nil {
		reporter = k.cfg.NewLeaseReporter()
	}
	if reporter == nil {
		return k.termConfig.ReportLeases
	}
	return reporter
}

// startRelease stops renewing a lease on which nothing runs any more, and revokes it in the background. It returns a
// channel that is closed when the revocation has succeeded or was abandoned.
func (k *Locker) startRelease(t *lockTerm, l *lease) <-chan struct{} {
	l.lose(errRetired)
	t.notifySupervisor()
	if errors.Is(context.Cause(l.ctx), ErrTrustEnded) {
		k.failTerm(t)
	}
	k.mu.Lock()
	k.revoking[l.id] = true
	k.mu.Unlock()
	released := make(chan struct{})
	k.releases.Go(func() {
		defer close(released)
		ctx, cancel := context.WithTimeout(k.releasing, t.timing.ttl) // by then it has expired
		defer cancel()
		for ctx.Err() == nil && k.revoke(ctx, t, l) != nil {
			_ = times.Sleep(ctx, retryInterval) // the loop checks ctx
		}
		k.endAttempt(t, l)
	})
	return released
}

// release releases the leases of an attempt. It waits for that for up to releaseWait, or for releaseGrace once ctx has
// ended.
func (k *Locker) release(ctx context.Context, held *lockLeases) {
	held.lose(errRetired)
	var pending []<-chan struct{}
	for _, l := range held.all() {
		pending = append(pending, k.startRelease(l.term, l.lease))
	}
	waiting, cancel := context.WithTimeout(ctx, releaseWait)
	defer cancel()
	for _, released := range pending {
		select {
		case <-released:
		case <-waiting.Done():
		}
		select {
		case <-released:
		case <-time.After(releaseGrace):
			return
		}
	}
}

// revoke makes one attempt to revoke l, with a timeout.
func (k *Locker) revoke(ctx context.Context, t *lockTerm, l *lease) error {
	ctx, cancel := context.WithTimeout(ctx, t.timing.ttl/4)
	defer cancel()
	return k.cfg.Store.Revoke(ctx, l.id)
}

// endAttempt removes an attempt and its lease, if it got one, from a term.
func (k *Locker) endAttempt(t *lockTerm, l *lease) {
	k.mu.Lock()
	if l != nil {
		t.remove(l)
		delete(k.revoking, l.id)
	}
	t.attempts--
	unused := t.attempts == 0 && k.current != t
	k.mu.Unlock()
	if unused {
		k.endTerm(t)
	}
}

// endTerm joins the goroutines of a term that has no leases left.
func (k *Locker) endTerm(t *lockTerm) {
	close(t.stopRenewing)
	t.cancel(errTermOver)
	t.stop()
	k.mu.Lock()
	defer k.mu.Unlock()
	k.spareReporters = append(k.spareReporters, t.cfg.ReportLeases)
}

// Close cancels the context of every held lock, waits until all calls of Lock have returned, and then waits for up to a
// second for their releases. A lock is never released while its function runs.
func (k *Locker) Close() {
	k.mu.Lock()
	k.close(ErrLockerClosed)
	k.mu.Unlock()
	k.calls.Wait()
	defer time.AfterFunc(releaseWait, k.abandon).Stop()
	k.releases.Wait()
	k.abandon()
	k.mu.Lock()
	t := k.current
	k.current = nil
	k.mu.Unlock()
	if t != nil {
		k.endTerm(t)
	}
}

// lockLease is a lease of an attempt to take a lock.
type lockLease struct {
	*lease
	term    *lockTerm
	unwatch func() bool // keeps the loss of the lease from ending the attempt
}

// lockLeases holds the leases that an attempt's key may be on: one, or two while the key moves after an election (see
// nodeLeaseMove). It is the context of the lock's function, and ends as soon as either lease is lost.
type lockLeases struct {
	context.Context
	cancel context.CancelCauseFunc
	leases atomic.Pointer[[]lockLease] // oldest first; written by one goroutine at a time
}

func newLockLeases(t *lockTerm, l *lease) *lockLeases {
	s := new(lockLeases)
	s.Context, s.cancel = context.WithCancelCause(context.Background())
	s.leases.Store(new([]lockLease))
	s.add(t, l)
	return s
}

func (ll *lockLeases) all() []lockLease { return *ll.leases.Load() }

func (ll *lockLeases) newest() lockLease { return ll.all()[len(ll.all())-1] }

// add appends l, whose loss then ends the attempt.
func (ll *lockLeases) add(t *lockTerm, l *lease) {
	unwatch := context.AfterFunc(l.ctx, func() { ll.lose(context.Cause(l.ctx)) })
	ll.leases.Store(new(append(slices.Clone(ll.all()), lockLease{l, t, unwatch})))
}

// lose ends the attempt and the renewal of its leases.
func (ll *lockLeases) lose(cause error) {
	ll.cancel(cause)
	for _, l := range ll.all() {
		l.lose(cause)
	}
}

// Err checks the clock, so that a process that was paused notices the loss before the watchdog does.
func (ll *lockLeases) Err() error {
	for _, l := range ll.all() {
		if l.isTrusted(l.term.cfg.Clock(), l.term.timing.stop) {
			continue
		}
		l.lose(ErrTrustEnded)
		if cause := context.Cause(l.ctx); !errors.Is(cause, errReplaced) { // the key may have moved during this call
			ll.lose(cause)
		}
	}
	return ll.Context.Err()
}

// Value lets HeldContext find ll in derived contexts.
func (ll *lockLeases) Value(key any) any {
	if key == (fenceKey{}) {
		return ll
	}
	return ll.Context.Value(key)
}

// enforceDeadline makes the watchdog and the supervisor terminate the process when the trust in l ends.
func (l lockLease) enforceDeadline() {
	l.runners.Store(1)
	l.term.notifySupervisor()
}

// liftDeadlines undoes enforceDeadline, once the lock's function has returned.
func (ll *lockLeases) liftDeadlines() {
	for _, l := range ll.all() {
		l.runners.Store(0)
	}
}

// replaceLeases moves a holder's key to a new lease after each election, until stop is called.
func (k *Locker) replaceLeases(q *lockQueue) (stop func()) {
	ctx, cancel := context.WithCancel(q.held)
	var replacing sync.WaitGroup
	replacing.Go(func() {
		for ctx.Err() == nil {
			select {
			case <-q.held.all()[0].inherited:
			case <-ctx.Done():
			}
			for failures := 0; ctx.Err() == nil && k.replaceInheritedLease(ctx, q) != nil; failures++ {
				_ = times.Sleep(ctx, leaseMoveDelay(failures)) // the loop checks ctx
			}
		}
	})
	return func() {
		cancel()
		replacing.Wait()
	}
}

// replaceInheritedLease moves a holder's key to a new lease if its lease is inherited. After an error the lock is still
// held, and the next call continues the move.
func (k *Locker) replaceInheritedLease(ctx context.Context, q *lockQueue) error {
	held := q.held
	old := held.all()[0]
	if !times.IsClosed(old.inherited) {
		return nil
	}
	if len(held.all()) == 1 {
		t, l, err := k.grantLease(ctx)
		if err != nil {
			return err
		}
		if l.deadline() < old.deadline() { // a slow grant must not shorten the holder's trust
			t.renewAll(ctx, k.cfg.Clock())
		}
		if !l.isTrusted(k.cfg.Clock(), t.timing.stop) {
			k.startRelease(t, l)
			return ErrTrustEnded
		}
		held.add(t, l)
		held.newest().enforceDeadline()
	}
	if err := q.putKey(ctx, false); err != nil {
		return err
	}
	old.unwatch()
	held.leases.Store(new(held.all()[1:]))
	old.runners.Store(0)
	old.lose(errReplaced)
	k.startRelease(old.term, old.lease)
	return nil
}
