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
)

// Runner runs the resources of one kind. A node calls its methods concurrently, for many resources.
type Runner interface {
	// Check says what is wrong with a spec, before anything is stopped for it. It runs beside the node's loop: a
	// panic refuses the spec, and so does a call that takes over five seconds, until it returns. An error that
	// IsOverlooked tells of refuses a spec when it is put; one that has run goes on, and the error is told as a
	// warning.
	Check(spec json.RawMessage) error

	// Run holds one resource until ctx ends, then returns promptly: within the stop budget everything that it started
	// must have ended. context.Cause(ctx) tells why. ctx.Err() asks the clock: whoever calls it before each write sends
	// nothing after trust has ended, even in a process that has just been woken up. A nil return while ctx lives means
	// that the work is done; Permanent(err), that no node can do it until the spec changes; any other error, that it is
	// to be tried again after a while, under a new epoch.
	Run(ctx context.Context, c Claim) error
}

// Claim is what a runner is given: the resource, and the right to hold it.
type Claim struct {
	Key  Key
	Spec json.RawMessage // passed Check
	// SpecRev is when the spec was put: one that was put again since, though it may say the same, has a greater one.
	SpecRev int64
	// Epoch is the fencing token: strictly increasing per resource, used for one run only. Pass it on
	// to whoever can refuse an older one.
	Epoch int64
	Node  string // the holder: this node
	// Held ends, at the latest, with the right to hold: when the claim is lost or its lease no longer trusted. When the
	// resource is to move, to change or to go, ctx ends and Held goes on until Run returns, for which that waits: what
	// has been begun and must not be cut off, such as a request that was sent and not answered yet, may be finished
	// under it. Its Err asks the clock, as that of ctx.
	Held context.Context
	// Change is how the claim came, one of the Change constants; new means that nobody is known to have run the
	// resource before.
	Change string
	// LastRun is when the run before this one ended, here or elsewhere; or until when it had passed on all that came in,
	// if it has said so (Condition.Complete). At a takeover it is when that run was last known to go on, which may be up
	// to a TTL early. It goes by the wall clock of the node that handed it off. Zero: not known.
	LastRun time.Time
	// Past is how the run before fared, here or on another node, if it was in trouble; nil if it wasn't. A runner that
	// waits between attempts goes on from there: moving is no reason to begin anew.
	Past *Condition
	// AllRead is the node's Loop.AllRead; use MayWrite, which a claim made by hand has as well.
	AllRead func(form string) bool
	// Report tells how the resource fares; it may be called at any time from any goroutine and doesn't block.
	Report func(Condition)
}

// MayWrite tells whether every live node reads a stored form, so that it may be written for the next holder.
func (c *Claim) MayWrite(form string) bool { return c.AllRead != nil && c.AllRead(form) }

// Condition is how a held resource fares, in the words of its kind.
type Condition struct {
	State string // a bounded set per kind, such as "connecting", "connected"; used as a metric label
	Err   error  // the trouble, nil when all is well; must not hold secrets
	// Of a runner that tries again by itself: how often in a row it has tried in vain, and when it does so next.
	Attempts int
	NextTry  time.Time
	// Of a runner that receives, as it ends: until when it has passed on all that came in, the zero time if it doesn't
	// know. The next run is told, which can tell others what is missing. nil: until it returns.
	Complete *time.Time
}

// conditionCache has one copy of each condition that is nothing but a state, as those of most runs are.
type conditionCache [16]atomic.Pointer[Condition]

// intern returns a copy of a condition, which must not be changed.
func (p *conditionCache) intern(c Condition) *Condition {
	for i := 0; i < len(p) && c == (Condition{State: c.State}); i++ {
		if p[i].Load() == nil {
			p[i].CompareAndSwap(nil, new(c))
		}
		if known := p[i].Load(); known.State == c.State {
			return known
		}
	}
	return new(c)
}

// Permanent marks an error that no node can get past until the spec changes. Permanent(nil) is nil.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return permanentError{err}
}

// IsPermanent tells whether an error was marked by Permanent.
func IsPermanent(err error) bool {
	var p permanentError
	return errors.As(err, &p)
}

type permanentError struct{ error }

func (e permanentError) Unwrap() error { return e.error }

// IsNotHere tells whether an error is one that this node can't get past, whatever it tries, and another may: it, or
// what it wraps, has a method NotHere that says so. What it is about is given to another node at once.
func IsNotHere(err error) bool {
	var n interface{ NotHere() bool }
	return errors.As(err, &n) && n.NotHere()
}

// IsOverlooked tells whether an error of Check is only about what earlier versions of its kind let pass: it, or what it
// wraps, has a method Overlooked that says so.
func IsOverlooked(err error) bool {
	var o interface{ Overlooked() bool }
	return errors.As(err, &o) && o.Overlooked()
}

// Why a runner's context ended; context.Cause tells which.
var (
	ErrTrustEnded = errors.New("the lease is no longer trusted")
	ErrClaimLost  = errors.New("the claim was deleted or taken by another")
	ErrMoving     = errors.New("the resource moves to another node")
	ErrChanged    = errors.New("the spec changed")
	ErrUnwanted   = errors.New("the resource was removed or paused")
	ErrLeaving    = errors.New("the node is leaving")
)

// errRestart ends a run that an operator restarts. Runners treat it as a changed spec.
var errRestart = fmt.Errorf("an operator restarts the resource, as if %w", ErrChanged)

var errGoexit = errors.New("its goroutine exited before it returned")

// run is one life of a runner: one resource under one epoch. Each has its own goroutine, which the loop joins by
// receiving it from Loop.returned.
type run struct {
	hold       *hold
	epoch      int64
	term       *term
	lease      *lease
	ctx, held  heldContext
	cancel     context.CancelCauseFunc
	cancelHeld context.CancelCauseFunc // ends Claim.Held; ctx has ended before
	startedAt  Instant
	openAt     atomic.Int64 // the Instant since when it is open; 0: it isn't yet
	condition  atomic.Pointer[Condition]

	// Set by the loop.
	stopCause     error   // why it was told to stop; nil while it is to go on
	stopAt        Instant // when it was told
	reportedStuck bool    // that it doesn't stop has been said
	lost          bool    // the claim is no longer ours
	restart       bool    // an operator has requested a restart

	// Set by the run's goroutine before it is sent back.
	err      error
	endCause error // its cause when the runner returned
}

// heldContext is a context of a run. Its Err asks the clock, not only whether the watchdog has been round: a process
// that was stopped, or a machine that slept, wakes up with trust long over, and whoever asks before each write sends
// nothing then.
type heldContext struct {
	context.Context
	run *run
}

func (c *heldContext) Err() error {
	if r := c.run; c.Context.Err() == nil && !r.lease.isTrusted(r.term.cfg.Clock(), r.term.timing.stop) {
		r.lease.lose(ErrTrustEnded)
	}
	return c.Context.Err()
}

// fenceKey is what a run's contexts have the right to hold under.
type fenceKey struct{}

// Value implements context.Context. The fence is a value, so that it is found through whatever was derived from the
// context: context.WithTimeout has an Err of its own, which goes by what its parent was told.
func (c *heldContext) Value(key any) any {
	if key == (fenceKey{}) {
		return &c.run.held
	}
	if value := c.Context.Value(key); value != nil || c.run.term.values == nil {
		return value
	}
	return c.run.term.values.Value(key)
}

// Fence returns why nobody may act for a resource any more under the context of its run, or under one derived from it
// in whatever way; nil as long as somebody may, and of a context that no run has. It asks the clock. That the resource
// is to move, and ctx has ended, takes nothing from the right to finish what was begun: see Claim.Held.
func Fence(ctx context.Context) error {
	if right := RightOf(ctx); right != nil && right.Err() != nil {
		return context.Cause(right)
	}
	return nil
}

// RightOf returns Claim.Held of the run that ctx is derived from, nil if it is of none. The run's own context goes by
// the same clock and lease: who has asked the one need not ask the other.
func RightOf(ctx context.Context) context.Context {
	right, _ := ctx.Value(fenceKey{}).(context.Context)
	return right
}

// startRun begins a run. advance has seen to it that it may.
func (l *Loop) startRun(h *hold, now Instant) {
	r := &run{hold: h, epoch: h.epoch, term: l.term, lease: h.lease, startedAt: now}
	held, cancelHeld := context.WithCancelCause(h.lease.ctx)
	within, cancel := context.WithCancelCause(h.lease.ctx) // beside held, not below it: a context with a child takes 0.3 KB more
	r.ctx, r.cancel, r.held, r.cancelHeld = heldContext{within, r}, cancel, heldContext{held, r}, cancelHeld
	r.err = errGoexit // until the runner returns
	h.run = r
	h.lease.runners.Add(1)
	runner := l.cfg.Runners[h.key.Kind]
	claim := Claim{
		Key: h.key, Spec: h.spec, SpecRev: h.specRev, Epoch: h.epoch, Node: l.cfg.Self.ID, Held: &r.held,
		Change: h.nextRunChange(), LastRun: h.lastRun(now), Past: h.retry.lastCondition, Report: r.reporter(runner),
		AllRead: l.AllRead,
	}
	_, opens := runner.(Opener)
	if gap := h.gap.length(now); opens && gap >= 0 {
		l.trackOpening(h, now.Add(-gap), now)
	}
	if opens && h.gap != (gap{}) {
		h.complete = new(claim.LastRun) // the gap goes on if this run ends before it has reported anything
	}
	// No call lies between this goroutine and the runner, not even WaitGroup.Go: thousands of idle runs live on the
	// smallest of stacks, where a few bytes decide whether it doubles.
	l.running.Add(1)
	go func() {
		defer l.returnRun(r)
		if l.cfg.Begin != nil {
			l.cfg.Begin(claim)
		}
		r.err = runner.Run(&r.ctx, claim)
	}()
	// Only now: the lease counts the run from when it was made, and telling may take its time.
	l.emit(Event{Type: Started, Key: h.key, Epoch: h.epoch, Reason: claim.Change, Gap: h.gap.length(now)})
	if h.warning != nil {
		l.emit(Event{Type: Overlooked, Key: h.key, Err: h.warning})
	}
	h.specChanged, h.gap = false, gap{}
}

// nextRunChange is how the claim came, for its first run; later ones are renewals.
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

// returnRun sends a run back to the loop whose runner has returned. A panic of the runner is an error of its run: one
// resource must not end the others.
func (l *Loop) returnRun(r *run) {
	if p := recover(); p != nil {
		r.err = fmt.Errorf("run %s: panic: %v\n%s", r.hold.key, p, debug.Stack())
	}
	r.endCause = r.cause()
	// Before anything else the lease must know that nothing runs on it: the watchdog looks there.
	r.lease.runners.Add(-1)
	l.returned <- r
	l.running.Done()
}

// Restart stops the run of a resource gracefully, if it runs here under an epoch below rev, and starts it again under a
// new epoch. rev is the revision of the request, so repeating a request has no effect. It blocks as Cluster does.
func (l *Loop) Restart(ctx context.Context, key Key, rev int64) error {
	return l.query(ctx, func() {
		if h := l.holds[key]; h != nil && h.run != nil && h.run.epoch < rev {
			h.run.restart = true
			l.markDirty(h)
		}
	})
}

// stopRun tells a run to end; its return is handled by finished.
func (l *Loop) stopRun(h *hold, why error, now Instant) {
	if h.run.stopCause == nil {
		h.run.stopCause = why
		h.run.stopAt = now
		h.run.cancel(why)
	}
}

// onRunReturned takes a run back whose runner has returned. From here on its epoch is spent.
func (l *Loop) onRunReturned(r *run, now Instant) {
	h := r.hold
	l.recordOpened(h)
	h.run = nil
	h.spentEpoch = max(h.spentEpoch, r.epoch)
	h.stopped = new(time.Now())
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
	if h.retry.lastCondition != nil {
		h.mutableRetry().lastCondition = nil
	}
	if c := r.condition.Load(); c != nil { // a run that has told nothing has received nothing
		h.complete = c.Complete
		if c.Err != nil && !errors.Is(cause, ErrChanged) {
			h.mutableRetry().lastCondition = c
		}
	}
	if cause == nil && !h.specChanged { // else its outcome is that of an older spec
		l.onRunEnded(h, r, now)
	}
	l.markDirty(h)
}

// cause is why a run was to end; nil: it ended by itself. When a lease is lost its runs hear of it one after the other,
// and of the two contexts that each has one comes first: who sees that Held has ended, and returns, has not done the
// work.
func (r *run) cause() error { return cmp.Or(context.Cause(&r.ctx), context.Cause(r.lease.ctx)) }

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

// A claim is written before its runner starts, and many runners have to connect first. So a claim can't tell for how
// long nobody truly ran the resource; its holder does, some moments later, of all that has come to it in one key.

// Opener is a Runner whose runs have something to open first, such as a connection. Opens tells whether that is open in
// a state of its kind. Runs of other runners are open as they begin, moments after their claims say.
type Opener interface {
	Opens(state string) bool
}

// Opened tells when a resource was open at a new holder.
type Opened struct {
	Resource string   `json:"resource"` // KIND/ID
	Epoch    int64    `json:"epoch,string"`
	Gap      Duration `json:"gap"` // for how long nobody had run it by then
}

// Runs is what a node says of what came to it last.
type Runs struct {
	Opened []Opened `json:"opened"`
}

// RunsPath is where a node says so.
func RunsPath(node string) string { return RunsRoot + node }

const (
	// RunsRoot is what the paths of all Runs begin with.
	RunsRoot = "runs/"
	// FormRuns is the form of Runs.
	FormRuns = "runs/1"
	// maxOpened is how many resources one Runs is about at most, so that it fits into a request.
	maxOpened = 4000
)

// reporter returns the Claim.Report of a run, which also notes when the run is open. An attempt in vain ends the wait
// for that: how long it goes on is told as the trouble that it is.
func (r *run) reporter(runner Runner) func(Condition) {
	opener, _ := runner.(Opener)
	return func(c Condition) {
		r.condition.Store(r.term.conditions.intern(c))
		if opener != nil && r.openAt.Load() == 0 && (c.Attempts > 0 || opener.Opens(c.State)) {
			r.openAt.Store(int64(r.term.cfg.Clock()))
		}
	}
}

// trackOpening has others told when a hold is open that nobody had run since a while ago.
func (l *Loop) trackOpening(h *hold, since, now Instant) {
	if len(l.opening) == 0 {
		l.openedSentAt = now
	}
	h.gapStartAt = since
	l.opening = append(l.opening, h)
}

// recordOpened notes that a hold is open, once it is.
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

// publishOpened tells others what is open: when all is, and once a second while some isn't.
func (l *Loop) publishOpened(now Instant) {
	if now.Sub(l.openScanAt) < tickInterval {
		return
	}
	l.openScanAt = now
	l.opening = slices.DeleteFunc(l.opening, func(h *hold) bool {
		l.recordOpened(h)
		return h.gapStartAt == 0 || l.holds[h.key] != h
	})
	if l.sendingOpened || now < l.openedRetryAt || len(l.opened) == 0 || len(l.opening) > 0 && now.Sub(l.openedSentAt) < holdScanInterval {
		return
	}
	l.openedSentAt = now
	if !l.AllRead(FormRuns) {
		l.opened = nil
		return
	}
	some := l.opened[:min(len(l.opened), maxOpened)]
	text, err := json.Marshal(Runs{some})
	if err != nil {
		panic(err) // strings and numbers always encode
	}
	l.sendingOpened, l.opened = true, l.opened[len(some):]
	l.enqueue(request{
		op: Op{Path: RunsPath(l.cfg.Self.ID), Value: text, Lease: l.nodeLease().id},
		then: func(res Result, _ Answer, err error) {
			l.sendingOpened = false
			if !res.Done && !errors.Is(err, ErrRefused) { // else the claims have told nearly as much
				l.opened = slices.Concat(some, l.opened)
				l.openedRetryAt = l.cfg.Clock().Add(holdScanInterval)
			}
		},
	})
}
