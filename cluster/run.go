package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/internal/base/stall"
)

// Runner runs the resources of one kind. A node calls its methods concurrently, for many resources.
type Runner interface {
	// Check validates a spec before any run is stopped for it. It is called outside the node's loop. A panic rejects
	// the spec, and so does a call that takes over five seconds, until it returns. An error for which IsTolerated is
	// true rejects a newly put spec, but is only a warning for a spec that has already run.
	Check(spec json.RawMessage) error

	// Run runs one resource until ctx ends, and then returns promptly: everything that it started must have stopped
	// within the stop budget. context.Cause(ctx) gives the reason. ctx.Err checks the clock, so a runner that calls it
	// before each write sends nothing after trust has ended, even if the process was just resumed.
	//
	// While ctx is live, returning nil means that the work is done, and Permanent(err) that no node can do it until the
	// spec changes. Any other error causes a retry after a backoff, under a new epoch.
	Run(ctx context.Context, c Claim) error
}

// Claim is a runner's input: the resource and the right to hold it.
type Claim struct {
	Key  Key
	Spec json.RawMessage // has passed Check
	// SpecRev is the revision at which the spec was put. Putting an identical spec again increases it.
	SpecRev int64
	// Epoch is the fencing token. It increases strictly per resource and is used for only one run. Pass it to any
	// system that can reject older tokens.
	Epoch int64
	Node  string // the holder: this node
	// Held ends no later than the right to hold the resource: when the claim is lost or its lease is no longer trusted.
	// When the resource is moved, changed or removed, only Run's ctx ends. Held lasts until Run returns, and the change
	// waits for that. Use it to finish work that must not be interrupted, such as a request that awaits its response.
	// Its Err checks the clock, like that of ctx.
	Held context.Context
	// Change is how the claim was obtained, one of the Change constants. ChangeNew means that there is no known earlier
	// run.
	Change string
	// LastRun is when the previous run ended, on any node. If that run reported Condition.Complete, it is that time
	// instead. After a takeover it is when the run was last known to be active, which may be up to a TTL early. After a
	// hand-off it is by the previous holder's wall clock. It is zero if unknown.
	LastRun time.Time
	// Complete is the Condition.Complete that the previous run reported as it stopped. Unlike LastRun, it is never an
	// estimate: it is zero after a crash, and if that run reported none.
	Complete time.Time
	// Past is the last condition of the previous run, on any node, if that had an error; otherwise it is nil. A runner
	// with its own backoff should continue from it, so that a move doesn't reset the backoff.
	Past *Condition
	// Report sets the resource's current condition. It may be called at any time from any goroutine and doesn't block.
	Report func(Condition)
	// Hooks let the run refuse an optional move, and have the terms of its stop. They are nil in a Claim that no Loop has
	// made, such as that of a sample.
	Hooks *stall.Hooks
}

// Condition is the state of a held resource, as reported by its runner.
type Condition struct {
	State string // one of a small set per kind, such as "connecting" or "connected"; used as a metric label
	Err   error  // the current error, nil if healthy; must not contain secrets
	// Attempts and NextTry are for a runner that retries by itself: the number of consecutive failed attempts, and the
	// time of the next one.
	Attempts int
	NextTry  time.Time
	// Complete is reported, as it stops, by a runner that receives messages. It is the time up to which all input was
	// forwarded, or the zero time if that is unknown. The next run gets it as Claim.Complete and Claim.LastRun, and
	// can report the gap. With nil, LastRun is when the run returned.
	Complete *time.Time
}

// conditionCache interns conditions that have only a State, as those of most runs do.
type conditionCache [16]atomic.Pointer[Condition]

// intern returns a pointer to a copy of c. The copy may be shared and must not be modified.
func (cc *conditionCache) intern(c Condition) *Condition {
	for i := 0; i < len(cc) && c == (Condition{State: c.State}); i++ {
		if cc[i].Load() == nil {
			cc[i].CompareAndSwap(nil, new(c))
		}
		if known := cc[i].Load(); known.State == c.State {
			return known
		}
	}
	return new(c)
}

// Permanent marks err as a failure that no node can overcome until the spec changes. Permanent(nil) is nil.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return permanentError{err}
}

// IsPermanent reports whether err was marked by Permanent.
func IsPermanent(err error) bool {
	var p permanentError
	return errors.As(err, &p)
}

type permanentError struct{ error }

func (e permanentError) Unwrap() error { return e.error }

// IsNotHere reports whether err means that this node can never run the resource but another may: an error in its chain
// has a NotHere method that returns true. Such a resource is moved to another node immediately.
func IsNotHere(err error) bool {
	var n interface{ NotHere() bool }
	return errors.As(err, &n) && n.NotHere()
}

// The causes with which a runner's context ends, as returned by context.Cause.
var (
	ErrTrustEnded = errors.New("the lease is no longer trusted")
	ErrClaimLost  = errors.New("the claim was deleted or taken by another node")
	ErrMoving     = errors.New("the resource moves to another node")
	ErrChanged    = errors.New("the spec changed")
	ErrUnwanted   = errors.New("the resource was removed or paused")
	ErrLeaving    = errors.New("the node is leaving")
)

// errRestart ends a run that an operator restarts. Runners treat it as a changed spec.
var errRestart = fmt.Errorf("an operator restarts the resource, as if %w", ErrChanged)

var errGoexit = errors.New("its goroutine exited before it returned")

// run is one call of Runner.Run: one resource under one epoch. Each run has its own goroutine, which the loop joins by
// receiving the run from Loop.returned.
type run struct {
	hold       *hold
	spec       json.RawMessage
	epoch      int64
	term       *term
	lease      *lease
	ctx, held  heldContext
	cancel     context.CancelCauseFunc
	cancelHeld context.CancelCauseFunc // ends Claim.Held; called after cancel
	startedAt  Instant
	openAt     atomic.Int64 // Instant at which the run opened (see Opener); 0: not yet
	condition  atomic.Pointer[Condition]
	hooks      stall.Hooks

	// Set by the loop.
	stopCause error   // why the run was cancelled; nil while it should continue
	stopAt    Instant // when it was cancelled
	stuck     error   // why the run counts as stuck; nil: it doesn't
	flushes   bool    // Flushing was emitted
	lost      bool    // the claim is no longer ours
	restart   bool    // an operator has requested a restart

	// Set by the run's goroutine before it sends the run to the loop.
	err      error
	endCause error // the value of cause() when the runner returned
}

// heldContext is a context of a run. Its Err checks the clock instead of relying on the watchdog. A process that was
// stopped or suspended resumes with its trust long expired, and a runner that checks Err before each write then sends
// nothing.
type heldContext struct {
	context.Context
	run *run
}

// Err marks the run's lease as lost if its trust has expired, and then returns the context's error.
func (c *heldContext) Err() error {
	if r := c.run; c.Context.Err() == nil && !r.lease.isTrusted(r.term.cfg.Clock(), r.term.timing.stop) {
		r.lease.lose(ErrTrustEnded)
	}
	return c.Context.Err()
}

// fenceKey is the context key under which Claim.Held, or a lock's context, is found.
type fenceKey struct{}

// Value implements context.Context. It exposes Claim.Held as a value so that Fence can find it through derived
// contexts, whose own Err doesn't check the clock.
func (c *heldContext) Value(key any) any {
	if key == (fenceKey{}) {
		return &c.run.held
	}
	if value := c.Context.Value(key); value != nil || c.run.term.values == nil {
		return value
	}
	return c.run.term.values.Value(key)
}

// Fence returns an error if the run that ctx derives from has lost the right to act on its resource. It checks the
// clock, and works through any derived or detached context. It returns nil while the right lasts, and for a context
// that belongs to no run. A planned stop ends the run's ctx but not the right to finish started work; see Claim.Held.
func Fence(ctx context.Context) error {
	if right := HeldContext(ctx); right != nil && right.Err() != nil {
		return context.Cause(right)
	}
	return nil
}

// FenceHeader is the header that carries the epoch as a fencing token, so that a server can reject a stale holder.
const FenceHeader = "drm-fence"

// HeldContext returns Claim.Held of the run that ctx derives from, or nil if there is no such run. The run's own
// context uses the same clock and lease, so checking one of the two is enough.
func HeldContext(ctx context.Context) context.Context {
	right, _ := ctx.Value(fenceKey{}).(context.Context)
	return right
}

// startRun starts the hold's runner in a new goroutine. advanceStopped has checked that this is safe.
func (l *Loop) startRun(h *hold, now Instant) {
	r := &run{hold: h, spec: h.spec, epoch: h.epoch, term: l.term, lease: h.lease, startedAt: now}
	held, cancelHeld := context.WithCancelCause(h.lease.ctx)
	within, cancel := context.WithCancelCause(h.lease.ctx) // a sibling of held, not a child, which would cost 0.3 KB more
	r.hooks.Retried, r.hooks.Leaving, h.retried = h.retried, l.term.leaving, false
	r.ctx, r.cancel, r.held, r.cancelHeld = heldContext{within, r}, cancel, heldContext{held, r}, cancelHeld
	r.err = errGoexit // replaced when the runner returns
	h.run = r
	h.passLeftover(r)
	h.lease.runners.Add(1)
	runner := l.cfg.Runners[h.key.Kind]
	claim := Claim{
		Key: h.key, Spec: h.spec, SpecRev: h.specRev, Epoch: h.epoch, Node: l.cfg.Self.ID, Held: &r.held, Hooks: &r.hooks,
		Change: h.nextRunChange(), LastRun: h.lastRun(now), Past: h.retry.lastCondition, Report: r.reporter(runner),
	}
	if h.complete != nil {
		claim.Complete = *h.complete
	}
	_, opens := runner.(Opener)
	if gap := h.gap.length(now); opens && gap >= 0 && !h.isIdle {
		l.trackOpening(h, now.Add(-gap), now)
	}
	if opens && h.gap != (gap{}) {
		h.downSince = new(h.findDowntimeStart(now)) // the gap continues if this run ends before it has opened
	}
	// The goroutine calls the runner directly, without even WaitGroup.Go. Thousands of idle runs have minimal stacks,
	// and a few bytes decide whether each doubles.
	l.running.Add(1)
	go func() {
		defer l.returnRun(r)
		if l.cfg.Begin != nil {
			l.cfg.Begin(claim)
		}
		r.err = runner.Run(&r.ctx, claim)
	}()
	// Emit only after the start: the lease already counts the run, and Observe may be slow.
	l.emit(Event{Type: Started, Key: h.key, Epoch: h.epoch, Reason: claim.Change, Gap: h.measureDowntime(now)})
	if h.warning != nil {
		l.emit(Event{Type: Overlooked, Key: h.key, Err: h.warning})
	}
	h.specChanged, h.gap = false, gap{}
}

// nextRunChange returns Claim.Change for the hold's next run. It is ChangeRenewed for all but the first.
func (h *hold) nextRunChange() string {
	switch {
	case h.spentEpoch != 0:
		return ChangeRenewed
	case h.gap == gap{}:
		return ChangeNew
	case h.gap.wall == nil:
		return ChangeTakeover
	}
	return ChangeHandOff
}

// returnRun sends r to the loop after its runner has returned. It must be deferred: it converts a panic into the run's
// error, so that one resource can't crash the others.
func (l *Loop) returnRun(r *run) {
	if p := recover(); p != nil {
		r.err = fmt.Errorf("run %s: panic: %v\n%s", r.hold.key, p, debug.Stack())
	}
	r.endCause = r.cause()
	// Decrement before the send, which may block: the watchdog reads this counter.
	r.lease.runners.Add(-1)
	l.returned <- r
	l.running.Done()
}

// Restart stops the run of a resource gracefully, if it runs here under an epoch below rev, and starts it again under a
// new epoch. A resource that is done runs again. rev is the revision of the request, so repeating a request has no
// effect. It blocks as Cluster does.
func (l *Loop) Restart(ctx context.Context, key Key, rev int64) error {
	return l.query(ctx, func() {
		switch h := l.holds[key]; {
		case h == nil:
		case h.run != nil && h.run.epoch < rev:
			h.run.restart = true
			l.markDirty(h)
		case h.refused.state == stateDone && h.epoch < rev:
			h.refused.revoked = true
			l.markDirty(h)
		}
	})
}

// stopRun cancels the hold's run with the given cause, unless it is already stopping. onRunReturned handles its return.
func (l *Loop) stopRun(h *hold, why error, now Instant) {
	if h.run.stopCause == nil {
		h.run.stopCause = why
		h.run.stopAt = now
		l.grantStop(h, why, now)
		h.run.cancel(why)
	}
}

// onRunReturned handles a run whose runner has returned. It marks the epoch as spent, emits Stopped and records the
// outcome.
func (l *Loop) onRunReturned(r *run, now Instant) {
	h := r.hold
	l.recordOpened(h)
	h.run = nil
	h.collectLeftover(r)
	h.spentEpoch = max(h.spentEpoch, r.epoch)
	h.stopped = new(time.Now())
	if r.openAt.Load() != 0 {
		h.downSince = nil
	}
	h.isIdle = h.isIdle && h.downSince != nil
	cause := r.endCause
	r.cancel(nil)
	r.cancelHeld(nil)
	e := Event{Type: Stopped, Key: h.key, Epoch: r.epoch, Reason: stopReason(cause, r.err), Gap: -1}
	if r.stopCause != nil {
		e.Gap = now.Sub(r.stopAt)
	}
	if cause != nil && !onlyCancelled(r.err, cause) {
		e.Err = r.err
	}
	l.emit(e)
	if h.retry.lastCondition != nil && !h.retried {
		h.mutableRetry().lastCondition = nil
	}
	if c := r.condition.Load(); c != nil { // a run that has reported nothing has received nothing
		h.complete = c.Complete
		if c.Err != nil && !errors.Is(cause, ErrChanged) {
			h.mutableRetry().lastCondition = c
		}
	}
	if cause == nil && !h.specChanged { // with specChanged, the outcome belongs to an older spec
		l.onRunEnded(h, r, now)
	}
	l.markDirty(h)
}

// cause returns why the run was cancelled, or nil if it wasn't. It also checks the lease, whose loss reaches the run's
// two contexts one after the other. A runner that returns nil because Held has ended has not finished its work.
func (r *run) cause() error { return cmp.Or(context.Cause(&r.ctx), context.Cause(r.lease.ctx)) }

// stopReason returns the Reason of the Stopped event for a run that was cancelled with cause, or nil, and returned err.
func stopReason(cause, err error) string {
	switch {
	case cause == nil && err == nil:
		return "done"
	case cause == nil:
		return "failed"
	case errors.Is(cause, ErrMoving):
		return "moving"
	case errors.Is(cause, errRestart):
		return "restarted"
	case errors.Is(cause, ErrChanged):
		return "changed"
	case errors.Is(cause, ErrUnwanted):
		return "unwanted"
	case errors.Is(cause, ErrLeaving):
		return "leaving"
	case errors.Is(cause, ErrClaimLost):
		return "lost"
	default:
		return "fenced"
	}
}

// A claim is written before its runner starts, and many runners have to connect first. So a claim can't record the
// resource's full downtime. The holder publishes that shortly afterwards, for all of its new resources in one key.

// Opener is a Runner whose runs must first open something, such as a connection. Opens reports whether a
// Condition.State means that the run is open. The runs of other runners count as open when they start, just after their
// claim is written.
type Opener interface {
	Opens(state string) bool
}

// Opened records that a resource has opened on a new holder.
type Opened struct {
	Resource string   `json:"resource"` // KIND/ID
	Epoch    int64    `json:"epoch,string"`
	Gap      Duration `json:"gap"` // downtime until it opened
}

// Runs is the record of the resources that most recently opened on a node.
type Runs struct {
	Opened []Opened `json:"opened"`
}

// RunsPath returns the path of a node's Runs record.
func RunsPath(node string) string { return RunsRoot + node }

const (
	// RunsRoot is the prefix of every RunsPath.
	RunsRoot = "runs/"
	// maxOpened limits the entries in one Runs record, so that it fits into a request.
	maxOpened = 4000
)

// reporter returns the run's Claim.Report, which also records when the run opens. A failed attempt counts as opening
// too, because further downtime is reported as the resource's error.
func (r *run) reporter(runner Runner) func(Condition) {
	opener, _ := runner.(Opener)
	return func(c Condition) {
		r.condition.Store(r.term.conditions.intern(c))
		if opener != nil && r.openAt.Load() == 0 && (c.Attempts > 0 || opener.Opens(c.State)) {
			r.openAt.Store(int64(r.term.cfg.Clock()))
		}
	}
}

// trackOpening registers h, whose gap began at since, so that publishOpened reports when it opens.
func (l *Loop) trackOpening(h *hold, since, now Instant) {
	if len(l.opening) == 0 {
		l.openedSentAt = now
	}
	h.gapStartAt = since
	l.opening = append(l.opening, h)
}

// recordOpened appends h to l.opened if it is tracked and its run has opened.
func (l *Loop) recordOpened(h *hold) {
	if h.gapStartAt == 0 || h.run == nil {
		return
	}
	if open := Instant(h.run.openAt.Load()); open != 0 {
		gap := Duration(open.Sub(h.gapStartAt).Round(time.Millisecond))
		l.opened = append(l.opened, Opened{h.key.String(), h.run.epoch, gap})
		h.gapStartAt = 0
	}
}

// publishOpened writes the node's Runs record once all tracked holds have opened, and once a second while some have
// not.
func (l *Loop) publishOpened(now Instant) {
	if l.isResting(l.openRestUntil, now) {
		return
	}
	began := l.cfg.Clock()
	l.opening = slices.DeleteFunc(l.opening, func(h *hold) bool {
		l.recordOpened(h)
		return h.gapStartAt == 0 || l.holds[h.key] != h
	})
	l.openRestUntil = max(now.Add(tickInterval), l.findRestEnd(began))
	if l.sendingOpened || now < l.openedRetryAt || len(l.opened) == 0 || len(l.opening) > 0 && now.Sub(l.openedSentAt) < holdScanInterval {
		return
	}
	l.openedSentAt = now
	batch := l.opened[:min(len(l.opened), maxOpened)]
	text, err := json.Marshal(Runs{batch})
	if err != nil {
		panic(err) // strings and numbers always encode
	}
	l.sendingOpened, l.opened = true, l.opened[len(batch):]
	l.enqueue(request{
		op: Op{Path: RunsPath(l.cfg.Self.ID), Value: text, Lease: l.nodeLease().id},
		then: func(res Result, _ Answer, err error) {
			l.sendingOpened = false
			// a refused write is dropped: the claims have nearly the same data
			if !res.Done && !errors.Is(err, ErrRefused) {
				l.opened = slices.Concat(batch, l.opened)
				l.openedRetryAt = l.cfg.Clock().Add(holdScanInterval)
			}
		},
	})
}
