package cluster

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/base/build"
	"github.com/drm-cluster/drm/internal/base/callback"
	"github.com/drm-cluster/drm/internal/base/doubt"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/stall"
)

const (
	restartBaseDelay = time.Second
	maxRestartDelay  = time.Minute
	// failureResetAfter is how long a resource must be healthy before its earlier failures are forgotten.
	failureResetAfter = time.Minute
	// minDelay and maxDelay bound the retry delay that a runner's error specifies. Each attempt is a write to the
	// store.
	minDelay = 100 * time.Millisecond
	maxDelay = 365 * 24 * time.Hour
)

// retryState holds a hold's failures and backoff, including those inherited from earlier holders. The zero value means
// healthy.
type retryState struct {
	failures          int           // consecutive runs that ended with an error
	err               error         // of the last one
	retryAt           Instant       // no run starts before this time
	delay             time.Duration // specified by err, and the basis of retryAt; 0: the usual backoff
	crashed           []string      // if err is a crash, the versions to which it and retryAt apply; see build.Identify
	lastCondition     *Condition    // of the previous run, if it had an error
	retriedErr        error         // the error that resetRetry has passed on
	inheritedAttempts int           // failed attempts of earlier holders
	since             time.Time
	healthySince      Instant  // since when the resource has been healthy; 0: it isn't
	tried             []string // nodes on which it failed repeatedly, in order
	refusedBy         []TermID // the terms of the nodes in tried, if those have refused the spec; see passOnRefused

	signedError string // the error that signature was computed from
	signature   signature
}

// emptyRetryState is shared by all healthy holds, and must not be modified.
var emptyRetryState retryState

// mutableRetry returns the hold's retry state for modification, allocating it if it is the shared empty one.
func (h *hold) mutableRetry() *retryState {
	if h.retry == &emptyRetryState {
		h.retry = &retryState{}
	}
	return h.retry
}

// adoptStatus continues from the status record of an earlier holder. Backoff and quarantine survive a move, as long as
// the spec is the same. The wait after a crash applies only if it names this node's version.
func (h *hold) adoptStatus(rec Record, version string, now Instant) {
	h.stored.wasRead = true
	if rec.Deleted {
		return
	}
	s, err := DecodeStatus(rec.Value)
	if err != nil || s.State == "" {
		return
	}
	h.stored.status = &s
	h.stored.hasLastGood = h.stored.hasLastGood || s.State == stateInvalid // to be deleted once the spec is valid
	if s.SpecRev != h.specRev || s.crashed != nil && !slices.Contains(s.crashed, build.Identify(version)) {
		return
	}
	t := h.mutableRetry()
	t.since, t.tried, t.inheritedAttempts, t.crashed = s.Since, s.Tried, s.Attempts, s.crashed
	if s.NotHere {
		return // the earlier holder's error doesn't apply to this node
	}
	state, failure := s.State, callback.WithLastLine(errors.New(s.Error), s.LastLine)
	if s.isLegacyQuarantine() {
		state = stateFailed
	}
	switch state {
	case stateStopping: // the earlier holder's runner was stuck, which says nothing about the next
		return
	case stateQuarantined:
		h.refused = refusal{state: s.State, rev: s.SpecRev, err: failure}
		return
	case stateDone:
		h.refused = refusal{state: s.State, rev: s.SpecRev}
		return
	case stateInvalid:
		t.tried = nil         // see passOnRefused; if this node accepts the spec, the resource has failed nowhere
		if h.warning != nil { // the spec was rejected when it was put, and has never run
			h.refuse(stateInvalid, h.warning)
			h.spec, h.warning = nil, nil
		}
		return
	case stateFailed:
		t.failures, t.err, t.delay = s.Attempts, failure, min(s.delay, maxDelay)
	default:
		if s.Error == "" { // there was only a warning
			return
		}
		t.lastCondition = &Condition{State: s.State, Err: failure, Attempts: s.Attempts, NextTry: s.NextTry}
	}
	t.retryAt = now.Add(min(max(time.Until(s.NextTry), 0), max(maxRestartDelay, t.delay)))
	s.retryAt = t.retryAt
}

// condition returns the hold's current state and error, preferring what its runner has reported. An earlier error is
// shown until the runner reports its own or has worked.
func (h *hold) condition() Condition {
	c, t := Condition{State: stateStarting}, h.retry
	switch {
	case h.run == nil && h.refused.state != "":
		return Condition{State: h.refused.state, Err: h.refused.err, Attempts: t.failures}
	case h.run != nil && h.run.stopCause != nil:
		return Condition{State: stateStopping, Err: h.run.stuck}
	case h.run != nil && h.run.condition.Load() != nil:
		c = *h.run.condition.Load()
		if a, _ := h.run.hooks.AssessHealth(); c.Err == nil && a.IsOpening {
			if c.Err = a.Err; c.Err == nil && t.lastCondition != nil {
				c.Err = t.lastCondition.Err
			}
		}
	case t.lastCondition != nil && t.failures == 0:
		return *t.lastCondition
	case h.run != nil:
		c.State = stateRunning
	case t.failures > 0:
		c.State = stateFailed
	}
	if c.Err == nil && t.failures > 0 {
		c.Err, c.Attempts = t.err, t.failures
	}
	if c.Err == nil && h.refused.state != "" {
		c.Err = h.refused.err
	}
	return c
}

// failedAttempts reports whether the hold has an error that another node might not have, and how many attempts have
// failed on this node. A hold with a refusal doesn't count as failing, because no node can run its spec. The
// unanswered deliveries of a run and the errors that a handler reports count by their duration; see package stall.
func (h *hold) failedAttempts() (attempts int, failing bool) {
	if h.refused.state != "" || h.isStuck() {
		return 0, false
	}
	c := h.condition()
	if c.Err != nil && IsNotHere(c.Err) {
		return attemptsBeforeTrial, true
	}
	if unanswered := stall.Find(c.Err).Unanswered; unanswered.HasLasted(stall.TrialAfter) {
		return attemptsBeforeTrial, true
	} else if unanswered.HasBegun() {
		return 1, true
	}
	if h.run != nil && c.Err != nil {
		if a, _ := h.run.hooks.AssessHealth(); a.Err != nil {
			return h.countReportedFailures(a), true
		}
	}
	if h.retry.delay > 0 { // the server has responded, so another node would do no better
		return 0, c.Err != nil
	}
	return c.Attempts - h.retry.inheritedAttempts, c.Err != nil
}

// countReportedFailures returns how many failed attempts the errors that a running handler reports are worth.
func (h *hold) countReportedFailures(a stall.Assessment) int {
	switch {
	case IsPermanent(a.Err) || callback.Delay(a.Err) > 0: // another node would do no better
		return 0
	case a.FailingFor >= failureResetAfter:
		return attemptsBeforeTrial
	}
	return 1
}

// hasWorked reports whether r was healthy for long enough that the failures of earlier runs no longer count.
func (r *run) hasWorked(now Instant) bool {
	if a, isTracked := r.hooks.AssessHealth(); isTracked {
		return a.HasWorked
	}
	return now.Sub(r.startedAt) >= failureResetAfter
}

// forgetFailures resets the backoff, because a run has worked.
func (t *retryState) forgetFailures() {
	if t.failures > 0 { // the earlier holders' attempts are among them, and not among those that a runner counts itself
		t.inheritedAttempts = 0
	}
	t.failures, t.err, t.delay = 0, nil, 0
}

// resetRetry forgets the hold's failures, because its spec was put. An operator's retry cures nothing by itself, so the
// error of a runner's own attempts is passed on to the next run, which shows it until an attempt has worked.
func (h *hold) resetRetry() {
	c, t := h.condition(), h.retry
	h.retry = &emptyRetryState
	if h.retried && c.Err != nil && t.failures == 0 && (c.Attempts > 0 || errors.Is(c.Err, t.retriedErr)) {
		h.retry = &retryState{lastCondition: &Condition{State: c.State, Err: c.Err}, retriedErr: c.Err}
	}
}

// findStall returns what the hold's run has reported about its deliveries, or the zero value.
func (h *hold) findStall() stall.Error { return stall.Find(h.condition().Err) }

// cannotRunHere reports whether the hold's error means that only another node can run the resource.
func (h *hold) cannotRunHere() bool { return IsNotHere(h.condition().Err) }

// updateHealth is called once a second. It adds self to the tried nodes if the resource keeps failing, and resets the
// retry state after failureResetAfter of health. It reports whether the resource keeps failing here.
func (h *hold) updateHealth(self string, now Instant) (failsRepeatedly bool) {
	if _, failing := h.failedAttempts(); !failing && h.retry == &emptyRetryState {
		return false
	}
	t := h.mutableRetry()
	if h.run != nil && h.run.hasWorked(now) {
		t.forgetFailures()
		t.lastCondition = nil
	}
	attempts, failing := h.failedAttempts()
	failsRepeatedly = failing && attempts >= attemptsBeforeTrial
	switch {
	case failsRepeatedly && (len(t.tried) < maxTrialNodes || h.cannotRunHere()) && !slices.Contains(t.tried, self):
		t.tried = append(slices.Clone(t.tried), self) // the stored Status shares the old slice
		t.healthySince = 0
	case failing || h.run == nil:
		t.healthySince = 0
	case t.healthySince == 0:
		t.healthySince = now
	case now.Sub(t.healthySince) >= failureResetAfter && h.run.stopCause == nil:
		h.retry = &emptyRetryState
	}
	return failsRepeatedly
}

// onRunEnded handles a runner that returned without being cancelled: the resource is done, is quarantined, or is
// retried after a delay.
func (l *Loop) onRunEnded(h *hold, r *run, now Instant) {
	t := h.mutableRetry()
	switch {
	case r.err == nil:
		h.refuse(stateDone, nil)
		return
	case IsPermanent(r.err):
		l.quarantine(h, r.err)
		return
	case r.hasWorked(now):
		t.forgetFailures()
	}
	t.failures++
	t.err, t.crashed = r.err, nil
	l.emit(Event{Type: Failed, Key: h.key, Epoch: r.epoch, Err: r.err, Count: t.failures})
	t.delay = namedDelay(r.err)
	steps := t.failures
	if now.Sub(r.startedAt) >= failureResetAfter { // so slow a failure needs no pause, and the run may have worked
		steps = 1
	}
	t.retryAt = now.Add(cmp.Or(t.delay, restartBackoff(steps)))
	l.markDirtyAt(h, t.retryAt)
}

// quarantine blocks a resource from running until its spec is put again, as "drm retry" does.
func (l *Loop) quarantine(h *hold, why error) {
	h.refuse(stateQuarantined, why)
	l.emit(Event{Type: Quarantined, Key: h.key, Err: why})
}

// restartBackoff returns an exponential backoff with full jitter, so that resources that failed together don't retry
// together. See "Exponential Backoff and Jitter", AWS Architecture Blog, 2015.
func restartBackoff(failures int) time.Duration {
	bound := maxRestartDelay
	if failures < 7 {
		bound = min(bound, restartBaseDelay<<failures)
	}
	return rand.N(bound) + time.Millisecond
}

// namedDelay returns the retry delay that a runner's error specifies, plus jitter, or 0 if it specifies none.
func namedDelay(err error) time.Duration {
	delay := callback.Delay(err)
	if delay <= 0 {
		return 0
	}
	delay = min(max(delay, minDelay), maxDelay)
	return delay + rand.N(min(delay/10, time.Second))
}

// lastGoodName is the state key under which the holder stores the last valid spec while the newest one is invalid, so
// that the next holder can run it.
const lastGoodName = "spec"

const (
	holdScanInterval = time.Second // how often scanHolds checks every hold
	// After a scan, the loop rests from scanning for scanRestFactor times as long as it took, but at most maxScanRest.
	// On a node with too little CPU, it would otherwise scan after each input, and its view would fall behind for good.
	scanRestFactor, maxScanRest = 4, 10 * time.Second
	// maxStatusWrites limits the status keys that a node writes or deletes per scan to one request. If ten thousand
	// resources fail, the load on the store stays bounded, and recording all of them takes longer.
	maxStatusWrites = MaxCommit
	// minStatusInterval is the minimum time between two writes of a status key. While a failure continues, the interval
	// doubles with each write, up to maxStatusInterval.
	minStatusInterval = time.Second
	maxStatusInterval = time.Minute
	// maxErrorBytes is how many bytes of an error are stored in a status record.
	maxErrorBytes = 1 << 10
)

// storedState tracks the keys that a hold has in the store in addition to its claim: the status record and the last
// valid spec. A healthy resource has neither.
type storedState struct {
	status      *Status // the stored status record; nil: none
	writes      int     // of the status during the current failure
	writtenAt   Instant // of the last one
	wasRead     bool    // the status left by the previous holder has been read
	hasLastGood bool    // the last valid spec is stored in state/
	writing     bool

	statusDoubt, lastGoodDoubt doubt.Key // while a key needs a write, the fields above may be wrong about it
}

// mayHaveStatus reports whether a status record may exist. wasRead stays false if the spec arrived before the status
// was read.
func (s *storedState) mayHaveStatus() bool {
	return s.status != nil || !s.wasRead || s.statusDoubt.NeedsWrite()
}

// onStatusDeleted records that the status record is gone. An unread one may have had a last valid spec beside it.
func (s *storedState) onStatusDeleted() {
	s.status, s.wasRead, s.hasLastGood = nil, true, s.hasLastGood || !s.wasRead
}

// paths returns the paths of the keys that may exist for the resource in addition to its claim.
func (s *storedState) paths(key Key) []string {
	var paths []string
	if s.mayHaveStatus() {
		paths = append(paths, StatusPath(key))
	}
	if s.hasLastGood || !s.wasRead || s.lastGoodDoubt.NeedsWrite() {
		paths = append(paths, StatePath(key, lastGoodName))
	}
	return paths
}

// writeInterval returns the minimum time between the last status write and the next.
func (s *storedState) writeInterval() time.Duration {
	return min(minStatusInterval<<min(s.writes, 6), maxStatusInterval)
}

// scanInterval returns the time between two scans of all holds. It is longer while bids are pending on a node with many
// holds, because scanning tens of thousands takes a tenth of a second and claiming is more urgent.
func (l *Loop) scanInterval() time.Duration {
	if len(l.holds) > 10*fewHolds && len(l.pendingBids) > 0 {
		return 5 * holdScanInterval
	}
	return holdScanInterval
}

// scanHolds publishes the gauges. Once per scanInterval it also updates each hold's health and status record, starts
// and checks trials, and adjusts the node's weight.
func (l *Loop) scanHolds(now Instant) {
	l.publishStats(now)
	if now.Sub(l.scannedAt) < l.scanInterval() || l.isResting(l.scanRestUntil, now) {
		return
	}
	l.scannedAt = now
	budget, failing := maxStatusWrites, 0
	for _, h := range l.holds {
		if h.updateHealth(l.cfg.Self.ID, now) {
			failing++
		}
		l.recordSignature(h, now)
		l.hurryStop(h, now)
		l.announceFlush(h, now)
		l.detectStuckRunner(h, now)
		l.syncLastGood(h) // first, because it matters more and a hold has one write in flight at a time
		l.passOnRefused(h, now)
		if budget > 0 && l.syncStatus(h, now) {
			budget--
		}
		l.maybeStartTrial(h, now)
	}
	l.publishFailures(now)
	l.checkTrials(now)
	l.updateWeight(failing, now)
	l.scanRestUntil = l.findRestEnd(now)
}

// isResting reports whether a scan must wait, because its rest has not ended or the watch needs all of the loop's time.
func (l *Loop) isResting(restEnd, now Instant) bool {
	return now < restEnd || l.registered && limit.FindCPU(l.term.values).IsOverloaded() && l.term.isViewLate(l.cfg.Clock())
}

// findRestEnd returns the end of the rest after a scan that has just ended.
func (l *Loop) findRestEnd(began Instant) Instant {
	ended := l.cfg.Clock()
	return ended.Add(min(scanRestFactor*ended.Sub(began), maxScanRest))
}

// syncStatus writes the hold's status record while it has an error, warning or refusal, and deletes the record once it
// is healthy. It reports whether it has queued a write.
func (l *Loop) syncStatus(h *hold, now Instant) bool {
	n, c := &h.stored, h.condition()
	unhealthy := c.Err != nil || h.warning != nil || h.run == nil && h.refused.state != ""
	since := now.Sub(n.writtenAt)
	switch {
	case n.writing || h.requestPending || h.epoch == 0 || h.run != nil && h.run.stopCause != nil && !h.isStuck():
		return false
	case !unhealthy && (!n.mayHaveStatus() || h.run == nil || n.writtenAt != 0 && since < minStatusInterval):
		return false
	case !unhealthy:
		n.writtenAt = now
		l.writeGuarded(h, Op{Path: StatusPath(h.key), Delete: true}, n.onStatusDeleted)
		return true
	}
	s := l.buildStatus(h, c, now)
	if n.status != nil && !s.mustWriteNow(n.status) &&
		(s.sameAs(n.status) && !n.statusDoubt.NeedsWrite() || n.writtenAt != 0 && since < n.writeInterval()) {
		return false
	}
	if n.status == nil && since >= maxStatusInterval {
		n.writes = 0 // this is a new failure
	}
	l.writeStatus(h, s, now)
	return true
}

// writeStatus queues a write of s as the hold's status record.
func (l *Loop) writeStatus(h *hold, s *Status, now Instant) {
	h.stored.writtenAt = now
	h.stored.writes++
	l.writeGuarded(h, Op{Path: StatusPath(h.key), Value: encodeStatus(s)}, func() { h.stored.status = s })
}

// storedStatus is the value of a status/ key.
type storedStatus struct {
	*Status
	// Delay is retryState.delay. The next holder waits until NextTry for at most this long, in case the clocks differ.
	Delay Duration `json:"retry_after,omitempty"`
	// RefusedBy is retryState.refusedBy.
	RefusedBy []TermID `json:"refused_by,omitempty"`
	Crashed   []string `json:"crashed,omitempty"` // retryState.crashed
	LastLine  string   `json:"last_line,omitempty"`
}

// DecodeStatus decodes the value of a status key.
func DecodeStatus(value []byte) (s Status, err error) {
	stored := storedStatus{Status: &s}
	err = json.Unmarshal(value, &stored)
	s.delay, s.refusedBy, s.crashed, s.LastLine = time.Duration(stored.Delay), stored.RefusedBy, stored.Crashed, stored.LastLine
	if s.LastLine == "" {
		s.Error, s.LastLine = SplitLegacyError(s.Error)
	}
	return s, err
}

// encodeStatus encodes the value of a status key.
func encodeStatus(s *Status) []byte {
	stored := storedStatus{s, Duration(s.delay), s.refusedBy, s.crashed, s.LastLine}
	text, err := json.Marshal(stored)
	if err != nil { // a runner has reported a time that JSON can't hold
		s.NextTry = time.Time{}
		text, _ = json.Marshal(stored)
	}
	return text
}

// buildStatus returns the status record for a hold in condition c.
func (l *Loop) buildStatus(h *hold, c Condition, now Instant) *Status {
	t := h.mutableRetry()
	if t.since.IsZero() {
		t.since = time.Now()
	}
	s := &Status{
		Node: l.cfg.Self.ID, Epoch: h.epoch, State: c.State, Attempts: c.Attempts, NextTry: c.NextTry,
		Since: t.since, SpecRev: h.specRev, Tried: t.tried, NotHere: IsNotHere(c.Err), delay: t.delay, retryAt: t.retryAt,
		refusedBy: t.refusedBy,
	}
	s.Error, s.LastLine, s.Warning = truncateError(c.Err), callback.LastLine(c.Err), truncateError(h.warning)
	if h.refused.state == stateInvalid && !h.isBlocked() {
		s.Rejected = truncateError(h.refused.err)
	}
	switch {
	case h.refused.state == stateDone:
		s.SpecRev, s.SpecHash = h.refused.rev, hashWork(h.spec)
	case h.refused.state != "":
		s.SpecRev = h.refused.rev
	case h.run == nil && t.failures > 0:
		s.NextTry, s.crashed = time.Now().Add(max(t.retryAt.Sub(now), 0)), t.crashed
	}
	return s
}

// truncateError returns the text of err, cut to maxErrorBytes of valid UTF-8, or "" if err is nil.
func truncateError(err error) string {
	if err == nil {
		return ""
	}
	text := err.Error()
	return strings.ToValidUTF8(text[:min(len(text), maxErrorBytes)], "")
}

// mustWriteNow reports whether s differs from last in its node, its tried nodes, its spec, or in whether its runner is
// stuck. Such a change bypasses the write interval. The next holder would ignore a status for an earlier spec.
func (s *Status) mustWriteNow(last *Status) bool {
	return s.Node != last.Node || !slices.Equal(s.Tried, last.Tried) || s.Rejected != last.Rejected || s.SpecRev != last.SpecRev ||
		(s.State == stateStopping) != (last.State == stateStopping)
}

// sameAs reports whether s has the same content as last, ignoring times and the epoch.
func (s *Status) sameAs(last *Status) bool {
	return !s.mustWriteNow(last) && s.State == last.State && s.Error == last.Error && s.Warning == last.Warning &&
		s.LastLine == last.LastLine && s.Attempts == last.Attempts
}

// clearStoredState deletes the status record and last valid spec of a hold that is about to be released, one key per
// call. It reports whether both are gone.
func (l *Loop) clearStoredState(h *hold) bool {
	n := &h.stored
	paths := n.paths(h.key)
	if len(paths) == 0 || n.writing {
		return len(paths) == 0 && !n.writing
	}
	l.writeGuarded(h, Op{Path: paths[0], Delete: true}, func() {
		if paths[0] == StatusPath(h.key) {
			n.onStatusDeleted()
		} else {
			n.hasLastGood = false
		}
	})
	return false
}

// syncLastGood stores the last valid spec while the newest one is invalid, and deletes it otherwise. It reports whether
// no write is needed. If one is, a request is in flight whose response marks the hold dirty.
func (l *Loop) syncLastGood(h *hold) bool {
	n := &h.stored
	isInvalid := h.refused.state == stateInvalid && l.releaseReason(h) == nil
	want := isInvalid && h.refused.rev != h.specRev
	switch {
	case isInvalid && h.spec == nil: // another node may accept the one that an earlier holder has stored
		return true
	case want == n.hasLastGood && !n.lastGoodDoubt.NeedsWrite() || l.awaitsCheck(h.key): // a pending verdict may change want
		return true
	case n.writing || h.requestPending:
	case want:
		l.writeGuarded(h, Op{Path: StatePath(h.key, lastGoodName), Value: h.spec}, func() { n.hasLastGood = true })
	default:
		l.writeGuarded(h, Op{Path: StatePath(h.key, lastGoodName), Delete: true}, func() { n.hasLastGood = false })
	}
	return false
}

// writeGuarded queues op, a write of the hold's status or last valid spec, with the hold's epoch as its guard. It calls
// done if the write succeeds, and puts the key in doubt if the outcome is unknown.
func (l *Loop) writeGuarded(h *hold, op Op, done func()) {
	key := &h.stored.lastGoodDoubt
	if op.Path == StatusPath(h.key) {
		key = &h.stored.statusDoubt
	}
	h.stored.writing = true
	op.If = []Guard{{ClaimPath(h.key), h.epoch}}
	l.enqueue(request{op: op, then: func(res Result, _ Answer, err error) {
		h.stored.writing = false
		if res.Done {
			key.RecordSuccess()
			done()
		}
		if isUnknownOutcome(err) {
			key.RecordUnknown()
		}
		if err != nil {
			l.retryLater(h)
			return
		}
		l.markDirty(h)
	}})
}

// ErrNoResource means that a resource doesn't exist.
var ErrNoResource = errors.New("no such resource")

// Retriable reports whether Retry can help. It can't if the spec is invalid, or if the work is done: see Loop.Restart.
func (s *Status) Retriable() bool { return s.State != stateDone && s.State != stateInvalid }

// Retry makes the holder of a failing resource retry it now, by resetting its failure count, backoff and quarantine. It
// returns the resource's status, or nil if there is none. It changes nothing if the status is nil or not Retriable.
//
// Retry puts the unchanged spec again, on its current lease, so any client that may write the spec can do the same.
// commit is a Store's Commit method, and Retry blocks as that does.
func Retry(ctx context.Context, commit func(context.Context, []Op) (Answer, error), k Key) (*Status, error) {
	answer, err := commit(ctx, []Op{{Read: []string{ResourcePath(k), StatusPath(k)}}})
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", k, err)
	}
	spec, status := answer.Results[0].Read[0], answer.Results[0].Read[1]
	if spec.Deleted {
		return nil, fmt.Errorf("retry %s: %w", k, ErrNoResource)
	}
	s, err := DecodeStatus(status.Value)
	if status.Deleted || err != nil {
		return nil, nil
	}
	if !s.Retriable() {
		return &s, nil
	}
	op := Op{If: []Guard{{ResourcePath(k), spec.Rev}}, Path: ResourcePath(k), Value: spec.Value, Lease: spec.Lease}
	// If the guard fails, another client has just put a spec, which has the same effect.
	if _, err := commit(ctx, []Op{op}); err != nil {
		return nil, fmt.Errorf("retry %s: %w", k, err)
	}
	return &s, nil
}

// shouldDeleteOrphan reports whether this node should delete the status and last valid spec of a removed resource. They
// are orphaned if the holder died before the removal, or the resource had no holder; an orderly release deletes them.
// The first node by rendezvous hash is responsible. If no node is running, the keys remain until the resource is
// recreated, which is harmless because they refer to another spec revision.
func (l *Loop) shouldDeleteOrphan(s *slot) bool {
	_, coolingDown := l.view.notBefore[s]
	return l.registered && !l.leaving && !s.exists() && s.holder == nil && s.lease == 0 && !coolingDown && !l.view.released[s] &&
		l.view.firstNodeFor(s) == l.cfg.Self.ID
}

// deleteOrphans deletes the status and last valid spec of each resource in l.orphaned, unless it has been recreated or
// claimed.
func (l *Loop) deleteOrphans() {
	for _, k := range l.orphaned {
		gone := []Guard{{ClaimPath(k), 0}, {ResourcePath(k), 0}}
		for _, path := range []string{StatusPath(k), StatePath(k, lastGoodName)} {
			l.enqueue(request{op: Op{If: gone, Path: path, Delete: true}, then: func(Result, Answer, error) {}})
		}
	}
	l.orphaned = nil
}

// firstNodeFor returns the id of the node with the highest rendezvous score for s, whether or not it is eligible. It
// returns "" if there are no nodes.
func (v *view) firstNodeFor(s *slot) string {
	var first *peer
	for _, p := range v.members {
		if first == nil || rendezvous(s, p) > rendezvous(s, first) {
			first = p
		}
	}
	if first == nil {
		return ""
	}
	return first.id
}

// A run that is done or has failed permanently has an outcome: the resource must not run again until its spec changes.
// The next holder learns that from status/, so the outcome is written immediately, before any hand-off, and before the
// term's leases are revoked. So is a retry delay that a runner's error specifies.

// outcomeUnrecorded reports whether the hold has an outcome that status/ doesn't show yet.
func (h *hold) outcomeUnrecorded() bool {
	r, shown := h.refused, h.stored.status
	if h.stored.statusDoubt.NeedsWrite() {
		shown = nil
	}
	if t := h.retry; t.delay > 0 && h.run == nil && (shown == nil || shown.retryAt != t.retryAt) {
		return true
	}
	return (r.state == stateDone || r.state == stateQuarantined) && h.run == nil &&
		(shown == nil || shown.State != r.state || shown.SpecRev != r.rev)
}

// recordOutcome writes the hold's outcome to status/. The response, or that of a write already in flight, marks the
// hold dirty.
func (l *Loop) recordOutcome(h *hold, now Instant) {
	if !h.stored.writing {
		l.writeStatus(h, l.buildStatus(h, h.condition(), now), now)
	}
}

// eraseOutcome deletes the status record of a resource that is done, and then lets it run under a new epoch. If the run
// started first and this node died, the next holder would take the interrupted run for done. The response, or that of a
// write already in flight, marks the hold dirty.
func (l *Loop) eraseOutcome(h *hold) {
	if h.stored.writing {
		return
	}
	l.writeGuarded(h, Op{Path: StatusPath(h.key), Delete: true}, func() {
		h.stored.status = nil
		if h.refused.revoked { // otherwise a new spec has replaced the refusal
			h.refused, h.retry, h.gap = refusal{}, &emptyRetryState, gap{}
			h.spentEpoch = max(h.spentEpoch, h.epoch)
		}
	})
}

// unrecordedOutcomes returns the writes of all outcomes that status/ doesn't show yet.
func (l *Loop) unrecordedOutcomes(now Instant) (ops []Op) {
	for _, h := range l.holds {
		if h.outcomeUnrecorded() && l.releaseReason(h) == nil {
			text := encodeStatus(l.buildStatus(h, h.condition(), now))
			ops = append(ops, Op{If: []Guard{{ClaimPath(h.key), h.epoch}}, Path: StatusPath(h.key), Value: text})
		}
	}
	return ops
}

// commitOutcomes writes the ops from unrecordedOutcomes at the end of a term, when the loop sends no more requests.
func commitOutcomes(ctx context.Context, store Store, ops []Op) error {
	for batch := range slices.Chunk(ops, MaxCommit) {
		if _, err := store.Commit(ctx, batch); err != nil {
			return fmt.Errorf("record the outcome of %d resources, which may therefore run again: %w", len(ops), err)
		}
	}
	return nil
}

// sameWork reports whether two specs differ only in whitespace, the order of their top-level members, and the fields
// that planning reads.
func sameWork(a, b []byte) bool { return hashWork(a) == hashWork(b) }

// hashWork returns a hash of the parts of a spec that sameWork compares, except the named fields. Values count byte by
// byte: decoding would round large numbers.
func hashWork(spec []byte, except ...string) string {
	var fields map[string]json.RawMessage
	var work bytes.Buffer
	if json.Unmarshal(spec, &fields) != nil {
		work.Write(spec)
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if !slices.Contains([]string{"paused", "weight", "requires", "prefers"}, name) && !slices.Contains(except, name) {
			fmt.Fprintf(&work, "%q:", name)
			_ = json.Compact(&work, fields[name]) // it was just decoded
		}
	}
	sum := sha256.Sum256(work.Bytes())
	return hex.EncodeToString(sum[:16])
}

// decodeDone decodes a status record, and reports whether its state is done.
func decodeDone(status Record) (s Status, done bool) {
	if status.Deleted || json.Unmarshal(status.Value, &s) != nil {
		return Status{}, false
	}
	return s, s.State == stateDone
}

// mayStillBeDone reports whether the resource was done before its spec was put at revision rev.
func mayStillBeDone(status Record, rev int64) bool {
	s, done := decodeDone(status)
	return done && s.SpecRev < rev
}

// stillDone reports whether the work that status records as done is that of spec, which may have been put again while
// nobody held the resource. A resource that was removed in between is a new one.
func stillDone(spec, status Record) bool {
	s, done := decodeDone(status)
	return done && spec.Created != 0 && spec.Created <= s.SpecRev && s.SpecHash == hashWork(spec.Value)
}

// onlyCancelled reports whether err, returned by a runner that was cancelled with cause, is nil or only that
// cancellation. It returns false if err joins another error to the cancellation.
func onlyCancelled(err, cause error) bool {
	switch e := err.(type) { //nolint:errorlint // each step of the chain is looked at
	case nil:
		return true
	case interface{ Unwrap() []error }:
		return !slices.ContainsFunc(e.Unwrap(), func(part error) bool { return !onlyCancelled(part, cause) })
	case interface{ Unwrap() error }:
		if e.Unwrap() != nil {
			return onlyCancelled(e.Unwrap(), cause)
		}
	}
	return errors.Is(err, context.Canceled) || errors.Is(cause, err)
}
