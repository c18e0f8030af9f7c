package notice

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

const (
	// How long a failure lasts before its notice.
	authDelay     = 2 * time.Second  // refused credentials, which a renewal may fix immediately
	repeatedDelay = 10 * time.Second // a retry has failed too
	singleDelay   = 2 * time.Minute  // no retry has ended yet, or the sink is only slow; a wait for a turn starts it again
	// lossDelay is how long a notice of lost messages waits, so that it can give the size of a burst.
	lossDelay = 1500 * time.Millisecond

	// stableAfter is when an open connection counts as a success. Servers may accept a connection and then reject its
	// token.
	stableAfter = 5 * time.Second
	// minLifetime is when a connection that has ended counts as a success, unless its credentials were rejected.
	minLifetime = time.Second

	maxReason        = 1 << 10 // bytes
	stateQuarantined = "quarantined"
)

// Watcher derives notices from the conditions that a run reports. A nil Watcher does nothing.
type Watcher struct {
	outbox *Outbox
	ctx    context.Context // of the run

	mu        sync.Mutex
	started   bool        // the initial condition has been reported
	closed    bool        // Close was called
	failure   Data        // the latest since the last success, with the time of the first
	failures  int         // since the last success
	isDoubted bool        // the latest is a refusal that the provider may have made by mistake
	refusal   error       // see SetRefusal
	onlySlow  bool        // all of them were waits for a slow sink
	waitedAt  time.Time   // when the last wait for a turn ended
	connected time.Time   // when a connection was opened that doesn't count as a success yet
	timer     *time.Timer // for the next notice
	state     string      // the last that was reported
	loss      Data        // of the recent losses; zero if there are none
	lossTimer *time.Timer // publishes loss; nil once it has
}

// Watch replaces c.Report with a function that also feeds the returned Watcher, which the caller must close. ctx is the
// context of the run. The run's first condition is ignored: it precedes the first attempt. Watch returns nil as Open
// does.
func (n *Notifier) Watch(ctx context.Context, c *cluster.Claim, s Spec) *Watcher {
	outbox := n.Open(c, s)
	if outbox == nil {
		return nil
	}
	w, report := &Watcher{outbox: outbox, ctx: ctx}, c.Report
	if c.Past != nil {
		w.failures = c.Past.Attempts
	}
	c.Report = func(condition cluster.Condition) {
		report(condition)
		w.observeCondition(condition)
	}
	return w
}

// observeCondition records a reported condition as a success or a failure, and schedules the next notice.
func (w *Watcher) observeCondition(c cluster.Condition) {
	w.mu.Lock()
	defer w.mu.Unlock()
	wasWaiting := w.state == control.StateWaiting
	w.state = c.State
	if !w.started || w.closed || fence.Ended(w.ctx) {
		w.started = true
		return
	}
	if wasWaiting {
		w.waitedAt = time.Now()
	}
	switch {
	case c.State == control.StateWaiting, c.State == control.StateConnecting:
	case c.State == "ready", c.State == "partial", c.State == "behind": // a poll has succeeded
		w.recordSuccess(c.State)
	case c.Err != nil:
		w.recordFailure(c.State, c.Err)
	case c.State == control.StateConnected:
		if w.onlySlow {
			w.failure, w.failures, w.onlySlow = Data{}, 0, false
		}
		w.connected = cmp.Or(w.connected, time.Now())
	}
	w.scheduleNotice()
}

// recordSuccess ends the current failure, and queues a Recovered notice unless messages were lost recently, or the
// account is refused.
func (w *Watcher) recordSuccess(state string) {
	w.failure, w.failures, w.onlySlow, w.connected = Data{}, 0, false, time.Time{}
	if w.loss.Lost == 0 && w.refusal == nil {
		w.outbox.Add(Recovered, Data{State: state})
	}
}

// SetLoss records how many messages the feed has lost recently, and why. The first loss is published as a Failing
// notice. The feed has recovered when lost is 0 again and nothing else fails.
func (w *Watcher) SetLoss(lost int, reason error) {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	switch was := w.loss.Lost; {
	case w.closed:
	case lost > 0:
		w.loss = Data{Since: cmp.Or(w.loss.Since, time.Now().UTC()), Reason: formatReason(reason), Lost: lost}
		if was == 0 {
			w.lossTimer = limit.AfterFunc(w.ctx, lossDelay, func() {
				w.mu.Lock()
				defer w.mu.Unlock()
				w.publishLoss()
			})
		}
	case was > 0:
		w.loss = Data{}
		w.recoverIfHealthy()
	}
}

// SetRefusal records that the token endpoint refuses the resource's account, or with nil that it no longer does. A
// refusal is published even if the resource's connection stays open, and as Failing if it doesn't blame the account.
func (w *Watcher) SetRefusal(refusal error) {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	last, typ, state := w.refusal, AuthFailed, control.StateAuthFailed
	if errors.Is(refusal, tokens.ErrUnexplained) || errors.Is(refusal, tokens.ErrMisconfigured) {
		typ, state = Failing, w.state
	}
	switch w.refusal = refusal; {
	case w.closed:
	case refusal != nil: // the outbox drops repetitions
		w.outbox.Add(typ, Data{State: state, Since: cmp.Or(w.failure.Since, time.Now().UTC()), Reason: formatReason(refusal)})
	case last != nil:
		w.recoverIfHealthy()
	}
}

// recoverIfHealthy records a success, unless the resource fails, or has a connection that is too new to count. The
// caller holds the lock.
func (w *Watcher) recoverIfHealthy() {
	if w.failure.Since.IsZero() && w.connected.IsZero() {
		w.recordSuccess(w.state)
	}
}

// publishLoss queues the notice of lost messages, if that is still to be done. The caller holds the lock.
func (w *Watcher) publishLoss() {
	if w.lossTimer != nil {
		w.lossTimer.Stop()
		w.lossTimer, w.loss.State = nil, w.state
		w.outbox.Add(Failing, w.loss)
	}
}

// formatReason returns the text of err for a notice.
func formatReason(err error) string {
	reason := mask.Text(err.Error()) // a server's error message may quote the token
	return strings.ToValidUTF8(reason[:min(len(reason), maxReason)], "")
}

// recordFailure counts a failure. A connection that has lasted minLifetime first counts as a success, unless its
// credentials were rejected.
func (w *Watcher) recordFailure(state string, err error) {
	rejected := state == control.StateAuthFailed || state == stateQuarantined
	if !rejected && !w.connected.IsZero() && time.Since(w.connected) >= minLifetime {
		w.recordSuccess(control.StateConnected)
	}
	w.isDoubted = errors.Is(err, tokens.ErrUnconfirmed)
	isSlow := errors.Is(err, limit.ErrSlow)
	w.onlySlow = isSlow && (w.onlySlow || w.failures == 0)
	w.failure = Data{State: state, Since: cmp.Or(w.failure.Since, time.Now().UTC()), Reason: formatReason(err)}
	if !isSlow {
		w.failures++
	}
	w.connected = time.Time{}
}

// scheduleNotice queues the notice that is due, or sets the timer for it. The caller holds the lock.
func (w *Watcher) scheduleNotice() {
	if w.timer != nil {
		w.timer.Stop()
		w.timer = nil
	}
	typ, due := Failing, times.Later(w.failure.Since, w.waitedAt).Add(singleDelay)
	switch {
	case w.closed || fence.Ended(w.ctx):
		return
	case !w.connected.IsZero():
		typ, due = Recovered, w.connected.Add(stableAfter)
	case w.failure.Since.IsZero():
		return
	case w.failure.State == control.StateAuthFailed && !w.isDoubted:
		typ, due = AuthFailed, w.failure.Since.Add(authDelay)
	case w.failures > 1:
		due = w.failure.Since.Add(repeatedDelay)
	case w.state == control.StateWaiting:
		return
	}
	switch wait := time.Until(due); {
	case wait > 0:
		w.timer = limit.AfterFunc(w.ctx, wait, func() {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.scheduleNotice()
		})
	case typ == Recovered:
		w.recordSuccess(control.StateConnected)
	default:
		w.outbox.Add(typ, w.failure)
	}
}

// Close ends the Watcher. err is the result of the run. A permanent error is published before Close returns, so a crash
// can't leave a resource quarantined without its notice.
func (w *Watcher) Close(err error) {
	if w == nil {
		return
	}
	w.mu.Lock()
	w.publishLoss()
	if cluster.IsPermanent(err) {
		w.recordFailure(stateQuarantined, err)
		w.outbox.Add(Failing, w.failure)
	}
	w.closed = true
	w.scheduleNotice()
	w.mu.Unlock()
	w.outbox.Close(w.ctx)
}
