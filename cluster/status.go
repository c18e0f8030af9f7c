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

	"github.com/drm-cluster/drm/internal/callback"
)

const (
	restartBaseDelay = time.Second
	maxRestartDelay  = time.Minute
	// failureResetAfter is how long all must have been well for what went wrong before to be forgotten.
	failureResetAfter = time.Minute
	// minDelay and maxDelay bound the delay that a runner's error names. Each attempt is a write to the store.
	minDelay = 100 * time.Millisecond
	maxDelay = 365 * 24 * time.Hour
	// legacyQuarantinePrefix begins the error with which released versions quarantined a resource after 50 failures in a row. Such a
	// resource is retried.
	legacyQuarantinePrefix = "given up after it failed "
)

// retryState is what is wrong with a hold, and what earlier holders have told of it. The zero value: nothing.
type retryState struct {
	failures          int           // runs in a row that ended with an error
	err               error         // of the last of them
	retryAt           Instant       // no run before this
	delay             time.Duration // that err names, and retryAt follows from; 0: the usual backoff
	lastCondition     *Condition    // how the run before fared, when it was in trouble
	inheritedAttempts int           // attempts in vain that earlier holders made
	since             time.Time
	healthySince      Instant  // since when nothing has been wrong; 0: something is
	tried             []string // nodes on which it went wrong again and again, in order

	signedError string // the error that signature was computed from
	signature   signature
}

// emptyRetryState is shared by all holds with which nothing is wrong, and never changed.
var emptyRetryState retryState

// mutableRetry returns the hold's trouble, to be changed.
func (h *hold) mutableRetry() *retryState {
	if h.retry == &emptyRetryState {
		h.retry = &retryState{}
	}
	return h.retry
}

// adoptStatus goes on from the failures that an earlier holder noted: pauses between attempts and quarantine survive a
// move, as long as they are about the same spec.
func (h *hold) adoptStatus(rec Record, now Instant) {
	h.stored.wasRead = true
	if rec.Deleted {
		return
	}
	var s Status
	stored := storedStatus{Status: &s}
	if json.Unmarshal(rec.Value, &stored) != nil || s.State == "" {
		return
	}
	h.stored.status = &s
	h.stored.hasLastGood = h.stored.hasLastGood || s.State == stateInvalid // to be deleted once the spec is good
	if s.SpecRev != h.specRev {
		return
	}
	t := h.mutableRetry()
	t.since, t.tried, t.inheritedAttempts = s.Since, s.Tried, s.Attempts
	if s.NotHere {
		return // what went wrong there says nothing about this node
	}
	state := s.State
	if state == stateQuarantined && strings.HasPrefix(s.Error, legacyQuarantinePrefix) {
		state = stateFailed
	}
	switch state {
	case stateQuarantined:
		h.refused = refusal{s.State, s.SpecRev, errors.New(s.Error)}
		return
	case stateDone:
		h.refused = refusal{s.State, s.SpecRev, nil}
		return
	case stateInvalid:
		if h.warning != nil { // it was refused when it was put, and has never run
			h.refuse(stateInvalid, h.warning)
			h.spec, h.warning = nil, nil
		}
		return
	case stateFailed:
		t.failures, t.err, t.delay = s.Attempts, errors.New(s.Error), min(time.Duration(stored.Delay), maxDelay)
	default:
		if s.Error == "" { // there was only a warning
			return
		}
		t.lastCondition = &Condition{State: s.State, Err: errors.New(s.Error), Attempts: s.Attempts, NextTry: s.NextTry}
	}
	t.retryAt = now.Add(min(max(time.Until(s.NextTry), 0), max(maxRestartDelay, t.delay)))
	s.retryAt = t.retryAt
}

// condition is how a hold fares: in the runner's words while it has any. What went wrong before counts until a runner
// has told otherwise, or has run for a while.
func (h *hold) condition() Condition {
	c, t := Condition{State: stateStarting}, h.retry
	switch {
	case h.run == nil && h.refused.state != "":
		return Condition{State: h.refused.state, Err: h.refused.err, Attempts: t.failures}
	case h.run != nil && h.run.stopCause != nil:
		return Condition{State: stateStopping}
	case h.run != nil && h.run.condition.Load() != nil:
		c = *h.run.condition.Load()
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

// failedAttempts tells whether something goes wrong that another node may do better, and how often it has gone wrong here.
// What is refused is not: no node can do it.
func (h *hold) failedAttempts() (attempts int, failing bool) {
	if h.refused.state != "" {
		return 0, false
	}
	c := h.condition()
	if c.Err != nil && IsNotHere(c.Err) {
		return attemptsBeforeTrial, true
	}
	if h.retry.delay > 0 { // the server has answered, so another node would do no better
		return 0, c.Err != nil
	}
	return c.Attempts - h.retry.inheritedAttempts, c.Err != nil
}

// cannotRunHere tells whether this node can't run a resource at all, and another may.
func (h *hold) cannotRunHere() bool { return IsNotHere(h.condition().Err) }

// updateHealth updates, once a second, what is recorded of a hold's failures, and forgets them once all has been well
// for a while. It returns whether the resource fails here again and again.
func (h *hold) updateHealth(self string, now Instant) (failsRepeatedly bool) {
	if _, failing := h.failedAttempts(); !failing && h.retry == &emptyRetryState {
		return false
	}
	t := h.mutableRetry()
	if h.run != nil && now.Sub(h.run.startedAt) >= failureResetAfter {
		t.failures, t.err, t.lastCondition, t.delay = 0, nil, nil, 0
	}
	attempts, failing := h.failedAttempts()
	failsRepeatedly = failing && attempts >= attemptsBeforeTrial
	switch {
	case failsRepeatedly && (len(t.tried) < maxTrialNodes || h.cannotRunHere()) && !slices.Contains(t.tried, self):
		t.tried = append(slices.Clone(t.tried), self) // what was noted shares the old ones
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

// onRunEnded decides what becomes of a resource whose runner ended by itself.
func (l *Loop) onRunEnded(h *hold, r *run, now Instant) {
	t := h.mutableRetry()
	switch {
	case r.err == nil:
		h.refuse(stateDone, nil)
		return
	case IsPermanent(r.err):
		l.quarantine(h, r.err)
		return
	case now.Sub(r.startedAt) >= failureResetAfter:
		t.failures = 0
	}
	t.failures++
	t.err = r.err
	l.emit(Event{Type: Failed, Key: h.key, Epoch: r.epoch, Err: r.err, Count: t.failures})
	t.delay = namedDelay(r.err)
	t.retryAt = now.Add(cmp.Or(t.delay, restartBackoff(t.failures)))
	l.markDirtyAt(h, t.retryAt)
}

// quarantine keeps a resource from being run until its spec is put again, which is what drm retry does.
func (l *Loop) quarantine(h *hold, why error) {
	h.refuse(stateQuarantined, why)
	l.emit(Event{Type: Quarantined, Key: h.key, Err: why})
}

// restartBackoff draws from the whole range up to a doubling bound (full jitter), so that what failed together
// doesn't come back together. See "Exponential Backoff and Jitter", AWS Architecture Blog, 2015.
func restartBackoff(failures int) time.Duration {
	bound := maxRestartDelay
	if failures < 7 {
		bound = min(bound, restartBaseDelay<<failures)
	}
	return rand.N(bound) + time.Millisecond
}

// namedDelay returns the delay that a runner's error names, plus jitter, or 0 if it names none.
func namedDelay(err error) time.Duration {
	delay := callback.Delay(err)
	if delay <= 0 {
		return 0
	}
	delay = min(max(delay, minDelay), maxDelay)
	return delay + rand.N(min(delay/10, time.Second))
}

// lastGoodName is the name under which the holder keeps the last good spec while the newest one is invalid, so that the
// next holder can go on with it.
const lastGoodName = "spec"

const (
	holdScanInterval = time.Second // how often conditions are looked at
	// maxStatusWrites is how many status/ keys a node writes or deletes each time it looks: one request. Ten thousand
	// resources that all fail then cost the store no more than that, and it takes longer until all of it is written
	// down.
	maxStatusWrites = MaxCommit
	// minStatusInterval is how long a status/ key stands at least. While trouble goes on it doubles with each write up to
	// noteRarest.
	minStatusInterval = time.Second
	maxStatusInterval = time.Minute
	// maxErrorBytes is how many bytes of an error are noted.
	maxErrorBytes = 1 << 10
)

// storedState is what has been written about a hold beside its claim. A healthy resource has none.
type storedState struct {
	status      *Status // what status/ holds; nil: nothing
	writes      int     // of the same trouble
	writtenAt   Instant // of the last of them
	wasRead     bool    // what it held when the claim came is known
	hasLastGood bool    // the last good spec is in state/
	writing     bool
}

// paths names what may be in the store beside the claim.
func (n *storedState) paths(key Key) []string {
	var paths []string
	if n.status != nil || !n.wasRead {
		paths = append(paths, StatusPath(key))
	}
	if n.hasLastGood || !n.wasRead {
		paths = append(paths, StatePath(key, lastGoodName))
	}
	return paths
}

// writeInterval is for how long what was written last is to stay as it is.
func (n *storedState) writeInterval() time.Duration {
	return min(minStatusInterval<<min(n.writes, 6), maxStatusInterval)
}

// scanInterval is the time between two looks at all holds. Tens of thousands take a tenth of a second, and what is still
// to be claimed is more urgent.
func (l *Loop) scanInterval() time.Duration {
	if len(l.holds) > 10*fewHolds && len(l.pendingBids) > 0 {
		return 5 * holdScanInterval
	}
	return holdScanInterval
}

// scanHolds updates, once a second, what is recorded of each hold's failures, writes to the store what others must
// know of them, and publishes the gauges.
func (l *Loop) scanHolds(now Instant) {
	l.publishStats(now)
	if now.Sub(l.scannedAt) < l.scanInterval() {
		return
	}
	l.scannedAt = now
	budget, failing := maxStatusWrites, 0
	for _, h := range l.holds {
		if h.updateHealth(l.cfg.Self.ID, now) {
			failing++
		}
		l.recordSignature(h, now)
		l.reportStuckRunner(h, now)
		l.syncLastGood(h) // first: it matters more, and one write is under way at a time
		if budget > 0 && l.syncStatus(h, now) {
			budget--
		}
		l.maybeStartTrial(h, now)
	}
	l.publishFailures(now)
	l.checkTrials(now)
	l.updateWeight(failing, now)
}

// reportStuckRunner tells of a runner that was told to stop and hasn't returned, while its lease is trusted: the
// resource can be neither run nor moved. Its move is given up, so that others need not wait for it.
func (l *Loop) reportStuckRunner(h *hold, now Instant) {
	timeout := 5*l.term.timing.stop + l.cfg.StopGrace
	if h.run == nil || h.run.stopCause == nil || h.run.reportedStuck || now.Sub(h.run.stopAt) < timeout {
		return
	}
	h.run.reportedStuck = true
	h.move = nil
	l.emit(Event{Type: Stuck, Key: h.key, Epoch: h.run.epoch, Err: fmt.Errorf(
		"stop resource: its runner was told to stop (%w) and has not returned for %v; it is run and moved no more until it does",
		h.run.stopCause, timeout)})
}

// syncStatus writes status/ while something is wrong with a hold, and deletes it once all is well. It returns whether
// it has begun to.
func (l *Loop) syncStatus(h *hold, now Instant) bool {
	n, c := &h.stored, h.condition()
	unhealthy := c.Err != nil || h.warning != nil || h.run == nil && h.refused.state != ""
	since := now.Sub(n.writtenAt)
	switch {
	case n.writing || h.requestPending || h.epoch == 0 || h.run != nil && h.run.stopCause != nil:
		return false
	case !unhealthy && (n.status == nil || h.run == nil || n.writtenAt != 0 && since < minStatusInterval):
		return false
	case !unhealthy:
		n.writtenAt = now
		l.writeGuarded(h, Op{Path: StatusPath(h.key), Delete: true}, func() { n.status = nil })
		return true
	}
	s := l.buildStatus(h, c, now)
	if n.status != nil && !s.mustWriteNow(n.status) && (s.sameAs(n.status) || n.writtenAt != 0 && since < n.writeInterval()) {
		return false
	}
	if n.status == nil && since >= maxStatusInterval {
		n.writes = 0 // another trouble
	}
	l.writeStatus(h, s, now)
	return true
}

func (l *Loop) writeStatus(h *hold, s *Status, now Instant) {
	h.stored.writtenAt = now
	h.stored.writes++
	l.writeGuarded(h, Op{Path: StatusPath(h.key), Value: encodeStatus(s)}, func() { h.stored.status = s })
}

// storedStatus is the value of a status/ key.
type storedStatus struct {
	*Status
	// Delay is trouble.delay. The next holder waits until NextTry for at most this long, in case the clocks differ.
	Delay Duration `json:"retry_after,omitempty"`
}

func encodeStatus(s *Status) []byte {
	stored := storedStatus{s, Duration(s.delay)}
	text, err := json.Marshal(stored)
	if err != nil { // a runner has reported a time that JSON can't hold
		s.NextTry = time.Time{}
		text, _ = json.Marshal(stored)
	}
	return text
}

// buildStatus returns what is written below status/ about a hold in this condition.
func (l *Loop) buildStatus(h *hold, c Condition, now Instant) *Status {
	t := h.mutableRetry()
	if t.since.IsZero() {
		t.since = time.Now()
	}
	s := &Status{
		Node: l.cfg.Self.ID, Epoch: h.epoch, State: c.State, Attempts: c.Attempts, NextTry: c.NextTry,
		Since: t.since, SpecRev: h.specRev, Tried: t.tried, NotHere: IsNotHere(c.Err), delay: t.delay, retryAt: t.retryAt,
	}
	s.Error, s.Warning = truncateError(c.Err), truncateError(h.warning)
	switch {
	case h.refused.state == stateDone:
		s.SpecRev, s.SpecHash = h.refused.rev, hashWork(h.spec)
	case h.refused.state != "":
		s.SpecRev = h.refused.rev
	case h.run == nil && t.failures > 0:
		s.NextTry = time.Now().Add(max(t.retryAt.Sub(now), 0))
	}
	return s
}

// truncateError is as much of an error as is written down.
func truncateError(err error) string {
	if err == nil {
		return ""
	}
	text := err.Error()
	return strings.ToValidUTF8(text[:min(len(text), maxErrorBytes)], "")
}

// mustWriteNow tells whether a status is by another node than the last, or says that one more has tried: that is written at
// once.
func (s *Status) mustWriteNow(last *Status) bool {
	return s.Node != last.Node || len(s.Tried) != len(last.Tried)
}

// sameAs tells whether a status says the same as the last, the time of the next try apart.
func (s *Status) sameAs(last *Status) bool {
	return !s.mustWriteNow(last) && s.State == last.State && s.Error == last.Error && s.Warning == last.Warning &&
		s.Attempts == last.Attempts && s.SpecRev == last.SpecRev
}

// clearStoredState deletes what is noted about a hold that is to be released, and returns whether nothing is left.
func (l *Loop) clearStoredState(h *hold) bool {
	n := &h.stored
	paths := n.paths(h.key)
	if len(paths) == 0 || n.writing {
		return len(paths) == 0 && !n.writing
	}
	l.writeGuarded(h, Op{Path: paths[0], Delete: true}, func() {
		if paths[0] == StatusPath(h.key) {
			n.status, n.wasRead, n.hasLastGood = nil, true, n.hasLastGood || !n.wasRead
		} else {
			n.hasLastGood = false
		}
	})
	return false
}

// syncLastGood keeps the last good spec in the store while the newest is invalid. It returns whether all is as it
// should be; if not, a write is under way whose answer has the hold looked at again.
func (l *Loop) syncLastGood(h *hold) bool {
	n := &h.stored
	want := h.refused.state == stateInvalid && h.refused.rev != h.specRev && l.releaseReason(h) == nil
	switch {
	case want == n.hasLastGood || l.awaitsCheck(h.key): // a verdict may change what is wanted
		return true
	case n.writing || h.requestPending:
	case want:
		l.writeGuarded(h, Op{Path: StatePath(h.key, lastGoodName), Value: h.spec}, func() { n.hasLastGood = true })
	default:
		l.writeGuarded(h, Op{Path: StatePath(h.key, lastGoodName), Delete: true}, func() { n.hasLastGood = false })
	}
	return false
}

// writeGuarded makes a write on the resource's behalf, guarded by its epoch.
func (l *Loop) writeGuarded(h *hold, op Op, done func()) {
	h.stored.writing = true
	op.If = []Guard{{ClaimPath(h.key), h.epoch}}
	l.enqueue(request{op: op, then: func(res Result, _ Answer, err error) {
		h.stored.writing = false
		if res.Done {
			done()
		}
		if err != nil {
			l.retryLater(h)
			return
		}
		l.markDirty(h)
	}})
}

// ErrNoResource is told of a resource that is not there.
var ErrNoResource = errors.New("no such resource")

// Retriable tells whether trying again can help: not with work that is done, nor with a spec that is invalid.
func (s *Status) Retriable() bool { return s.State != stateDone && s.State != stateInvalid }

// Retry has a resource that is in trouble tried again now, wherever it is held: its holder forgets how often it has
// failed, when it was to be tried next, and that it was given up. It returns what is noted of the resource, nil if
// there is nothing: then nothing is done, nor if that is not Retriable. It puts the spec again as it is, on the lease
// that it is on, which anybody who may write it can do as well. commit is that of a Store; Retry blocks as it does.
func Retry(ctx context.Context, commit func(context.Context, []Op) (Answer, error), k Key) (*Status, error) {
	answer, err := commit(ctx, []Op{{Read: []string{ResourcePath(k), StatusPath(k)}}})
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", k, err)
	}
	spec, status := answer.Results[0].Read[0], answer.Results[0].Read[1]
	if spec.Deleted {
		return nil, fmt.Errorf("retry %s: %w", k, ErrNoResource)
	}
	var s Status
	if status.Deleted || json.Unmarshal(status.Value, &s) != nil {
		return nil, nil
	}
	if !s.Retriable() {
		return &s, nil
	}
	op := Op{If: []Guard{{ResourcePath(k), spec.Rev}}, Path: ResourcePath(k), Value: spec.Value, Lease: spec.Lease}
	// When the guard doesn't hold, somebody has just put another spec, which has the same effect.
	if _, err := commit(ctx, []Op{op}); err != nil {
		return nil, fmt.Errorf("retry %s: %w", k, err)
	}
	return &s, nil
}

// shouldDeleteOrphan tells whether a resource is gone of which something may still be noted that nobody else deletes: its
// holder died before it was removed, or it was removed while it waited for one. One node does it, the first for the
// resource by rendezvous hash among those there are. An orderly release leaves nothing behind, and of what is removed
// while no node is there the note stays until the resource comes again: it does no harm, being about another spec.
func (l *Loop) shouldDeleteOrphan(s *slot) bool {
	_, coolingDown := l.view.notBefore[s]
	return l.registered && !l.leaving && !s.exists() && s.holder == nil && s.lease == 0 && !coolingDown && !l.view.released[s] &&
		l.view.firstNodeFor(s) == l.cfg.Self.ID
}

// deleteOrphans deletes what is noted of such resources.
func (l *Loop) deleteOrphans() {
	for _, k := range l.orphaned {
		gone := []Guard{{ClaimPath(k), 0}, {ResourcePath(k), 0}}
		for _, path := range []string{StatusPath(k), StatePath(k, lastGoodName)} {
			l.enqueue(request{op: Op{If: gone, Path: path, Delete: true}, then: func(Result, Answer, error) {}})
		}
	}
	l.orphaned = nil
}

// firstNodeFor returns the node that comes first for a resource among all that are there, whether or not it may have it.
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
// The next holder learns that from status/, so the outcome is written at once, before any hand-off, and before the
// term's leases are revoked. So is a delay that a runner's error names.

// outcomeUnrecorded reports whether the hold has an outcome that status/ doesn't show yet.
func (h *hold) outcomeUnrecorded() bool {
	r, shown := h.refused, h.stored.status
	if t := h.retry; t.delay > 0 && h.run == nil && (shown == nil || shown.retryAt != t.retryAt) {
		return true
	}
	return (r.state == stateDone || r.state == stateQuarantined) && h.run == nil &&
		(shown == nil || shown.State != r.state || shown.SpecRev != r.rev)
}

// recordOutcome writes the hold's outcome to status/. The answer, or that of a write under way, marks the hold again.
func (l *Loop) recordOutcome(h *hold, now Instant) {
	if !h.stored.writing {
		l.writeStatus(h, l.buildStatus(h, h.condition(), now), now)
	}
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

// commitOutcomes makes those writes when a term ends, and the loop sends no more requests.
func commitOutcomes(ctx context.Context, store Store, ops []Op) error {
	for some := range slices.Chunk(ops, MaxCommit) {
		if _, err := store.Commit(ctx, some); err != nil {
			return fmt.Errorf("record that %d resources have ended, which may run again: %w", len(ops), err)
		}
	}
	return nil
}

// sameWork reports whether two specs differ only in whitespace, the order of their top-level members, and the fields
// that planning reads.
func sameWork(a, b []byte) bool { return hashWork(a) == hashWork(b) }

// hashWork returns a hash of the parts of a spec that sameWork compares. Values count byte by byte: decoding would
// round large numbers.
func hashWork(spec []byte) string {
	var fields map[string]json.RawMessage
	var work bytes.Buffer
	if json.Unmarshal(spec, &fields) != nil {
		work.Write(spec)
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if !slices.Contains([]string{"paused", "weight", "requires", "prefers"}, name) {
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

// onlyCancelled reports whether the error of a runner that was told to stop for cause says nothing else. An error that
// joins another one to the cancellation does.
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
