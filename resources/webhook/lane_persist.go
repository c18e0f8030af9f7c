package webhook

import (
	"cmp"
	"container/heap"
	"errors"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/resources/internal/natslog"
)

// transaction is one atomic write to the ledger.
type transaction struct {
	changes   []state.Change
	hasCursor bool     // changes includes the cursor, and thus all intents so far
	settled   []string // refs of the events to acknowledge after the commit
}

// nextTransaction removes queued changes from the lane and returns them; there are none if nothing is due. The cursor
// is written with the last of the entries and never before them, because it asserts that everything up to its position
// is stored.
func (l *lane) nextTransaction(now time.Time) (r transaction) {
	lazy := l.numSkipped >= maxUnwrittenSkips || l.numSkipped > 0 && now.Sub(l.firstSkipAt) >= skipFlushDelay
	if len(l.changes) == 0 && !l.cursorDirty && !lazy {
		r.settled, l.settled = l.settled, nil
		return r
	}
	for ref, changes := range l.changes {
		if len(r.changes)+len(changes) > maxChanges {
			return r
		}
		r.changes = append(r.changes, lastChangePerName(changes)...)
		delete(l.changes, ref)
	}
	if l.historyChanged {
		r.changes = append(r.changes, state.Change{Name: selectionsName, Value: mustMarshal(l.history)})
	}
	if l.losses.changed {
		r.changes, l.losses.changed = append(r.changes, state.Change{Name: lossesName, Value: mustMarshal(l.losses.own)}), false
	}
	r.hasCursor, l.historyChanged = true, false
	r.changes = append(r.changes, state.Change{Name: cursorName, Value: mustMarshal(l.buildCursor())})
	l.cursorDirty, l.numSkipped = false, 0
	r.settled, l.settled = l.settled, nil
	return r
}

// lastChangePerName returns only the last change of each ledger entry.
func lastChangePerName(changes []state.Change) (last []state.Change) {
	seen := map[string]bool{}
	for _, c := range slices.Backward(changes) {
		if !seen[c.Name] {
			seen[c.Name] = true
			last = append(last, c)
		}
	}
	return last
}

// buildCursor returns the cursor for the lane's present state, with an intent for each attempt that may leave.
func (l *lane) buildCursor() cursor {
	c := cursor{
		Topics: l.spec.Topics, Source: l.spec.Source.identity(), At: l.position, Spec: l.specRev, Account: l.account, Epoch: l.epoch,
		Taken: l.recentDeliveries, Answers: l.askResults, Aside: l.asides, FailingSince: l.throttle.failingSince, Disabled: l.disabled,
		QuotaAt: l.throttle.quotaAt, FailedFor: l.throttle.failedFor, Outage: l.throttle.blind,
	}
	c.Stream = l.checkpoints.prepareWrite(l.position)
	c.Lazy = l.isLazy
	switch furthest := l.furthestPosition(); {
	case l.replay != nil && l.position.Compare(l.replay.Taken) < 0:
		c.Rerun = l.replay
	case furthest != l.position:
		c.At, c.Behind = furthest, new(l.position)
	}
	for _, d := range l.active {
		if d.dir == "" || d.maySend && !d.needsProbe() { // otherwise its entry is record enough
			c.Flight = append(c.Flight, intent{Event: d.ref, Attempt: d.attempt, Match: d.match, Key: d.key, First: d.firstAttemptAt, Unsent: !d.maySend})
		}
	}
	return c
}

// cursorFlushAt returns when the cursor is due because filtered events have moved it, or zero for never.
func (l *lane) cursorFlushAt() time.Time {
	if l.numSkipped == 0 {
		return time.Time{}
	}
	return l.firstSkipAt.Add(skipFlushDelay)
}

// restore fills the lane from the ledger that earlier holders have written. An intent without an outcome is treated as
// an attempt in doubt.
func (l *lane) restore(found ledger, now time.Time) {
	specChanged := l.restoreCursor(found, now)
	l.restoreHistory(found)
	found.inferMatches(l.spec)
	l.losses = losses{trimmed: found.trimmed, own: found.losses, counted: found.losses.To}
	dead := found.entries[deadDir]
	byAge := func(a, b string) int { return cmp.Or(dead[a].Since.Compare(dead[b].Since), cmp.Compare(a, b)) }
	for _, ref := range slices.SortedFunc(maps.Keys(dead), byAge) {
		l.deadLetters.add(deadLetter{ref, dead[ref].Since, dead[ref].First, dead[ref].Match})
	}
	all, lastFailed := map[string]*delivery{}, entry{}
	for _, dir := range []string{waitingDir, doubtDir} {
		for ref, e := range found.entries[dir] {
			d := &delivery{ref: ref, attempt: e.Attempt, firstAttemptAt: e.First, key: e.Key, dueAt: e.dueAt(now), failedAt: e.Since, orphanEpoch: e.Epoch}
			if specChanged && !d.dueAt.IsZero() {
				d.dueAt = now
			}
			all[ref], d.match, d.since = d, e.Match, e.Since
			l.trackUnsettled(d, dir, e.Status)
			if dir == waitingDir && e.Attempt > 0 && e.Since.After(lastFailed.Since) {
				lastFailed = e
			}
		}
	}
	if lastFailed.Attempt > 0 && lastFailed.Status == 0 && l.lastErr != nil {
		l.throttle.resumeOutage(now)
	}
	orphaned := map[string]bool{}
	for _, f := range found.orphanedIntents() {
		orphaned[f.Event] = !f.Unsent
		if all[f.Event] == nil {
			all[f.Event] = &delivery{ref: f.Event, match: f.Match}
		}
		d := all[f.Event]
		d.attempt, d.key, d.firstAttemptAt, d.orphanEpoch = f.Attempt, f.Key, f.First, found.cursor.Epoch
		if f.Unsent {
			d.orphanEpoch = 0
			l.withdraw(d, now)
		}
	}
	for _, ref := range slices.Sorted(maps.Keys(all)) {
		d := all[ref]
		l.addToKeyQueue(d)
		switch {
		case orphaned[ref]:
			l.handleInDoubt(d, outcome{effect: inDoubt, err: errOrphaned}, now)
		case l.isFirstOfKey(d):
			l.schedule(d, now)
		}
	}
}

// restoreCursor loads the cursor and the last failure, and reports whether the spec was put again since the cursor was
// written. Putting the spec again requests a retry: it enables a disabled webhook, and makes waiting events due
// immediately.
func (l *lane) restoreCursor(found ledger, now time.Time) (specChanged bool) {
	var newest time.Time
	for i := range maxRecentFailures {
		if a, ok := found.attempts[strconv.Itoa(i)]; ok && !a.Time.Before(newest) {
			newest, l.lastErr, l.nextFailureSlot = a.Time, errors.New(a.Error), (i+1)%maxRecentFailures
		}
	}
	c := found.cursor
	if c == nil {
		return false
	}
	l.position, l.replay, l.recentDeliveries, l.askResults, l.asides, l.throttle.failingSince = c.readingAt(), c.Rerun, c.Taken, c.Answers, c.Aside, c.FailingSince
	l.checkpoints = checkpoints{current: c.Stream, stored: c.Stream}
	if c.Disabled != nil && c.Disabled.Spec >= l.specRev {
		l.disabled = c.Disabled
	}
	specChanged = c.Spec < l.specRev
	l.throttle.failedFor, l.throttle.countedAt, l.throttle.quotaAt = c.FailedFor, now, c.QuotaAt
	if specChanged {
		l.throttle.failingSince, l.throttle.failedFor, l.throttle.quotaAt = time.Time{}, 0, time.Time{}
	} else if c.Outage != nil && l.lastErr != nil {
		l.throttle.resumeOutage(now)
		l.throttle.blind, l.throttle.openedAt, l.throttle.endpointFailures = c.Outage, c.Outage.OpenedAt, l.spec.Breaker.Failures
	}
	l.cursorDirty = len(c.Flight) > 0 || specChanged || c.Account != l.account || c.Lazy != l.isLazy
	if c.Lazy {
		l.skippedUntil = l.epoch
	}
	return specChanged
}

// restoreHistory loads the selections and notes.
func (l *lane) restoreHistory(found ledger) {
	l.notes = notes{byRef: found.notes, refs: slices.Sorted(maps.Keys(found.notes))}
	if found.history == nil {
		l.startHistoryAtCursor(found)
		return
	}
	l.history = *found.history
}

// resetHistory discards all selections and notes, and starts again with first. The change is written with the next
// cursor.
func (l *lane) resetHistory(forgotten events.Position, first selection) {
	l.history, l.historyChanged = selectionHistory{Forgotten: forgotten, Selections: []selection{first}}, true
	for _, ref := range l.notes.refs {
		l.queueDelete(ref, notesDir)
	}
	l.notes = notes{byRef: map[string]note{}}
}

// startLog starts to consume a log after a position, with an empty history. It is called if the webhook is new or its
// source has changed.
func (l *lane) startLog(after events.Position) {
	l.position, l.replay, l.cursorDirty = after, nil, true
	l.forgetGaps()
	l.checkpoints = checkpoints{}
	l.resetHistory(events.Position{}, l.spec.newSelection(after))
}

// errOrphaned is the reason why an attempt of an earlier holder is in doubt.
var errOrphaned = errors.New("the node that sent the event stopped or lost the claim before it stored the outcome")

// actionReport is the action of an outcomeReport.
const actionReport Action = "report"

// outcomeReport passes outcomes from a run that has lost its claim to the next holder. Such a run can't write to the
// ledger any more, so the next holder finds its intents without outcomes and holds those events in doubt. If the
// process survives, it sends the outcomes as an operator request, which needs no claim. The holder applies an outcome
// only if the event is still in doubt because of that same run.
type outcomeReport struct {
	Do       Action            `json:"do"`
	Epoch    int64             `json:"epoch,string"` // of the reporting run
	Outcomes []reportedOutcome `json:"outcomes"`
}

// reportedOutcome is the latest outcome of one event in an outcomeReport.
type reportedOutcome struct {
	Event  string `json:"event"`  // the event's ref
	Result string `json:"result"` // an element of reportedVerdicts, or resultUnsent
	Status int    `json:"status,omitempty"`
	Reason string `json:"reason,omitempty"`
	Abort  bool   `json:"abort,omitempty"` // the receiver wants no further attempt
	Wait   int64  `json:"retry_after_ms,omitempty"`
}

// resultUnsent means that the attempt never started.
const resultUnsent = "unsent"

var reportedVerdicts = []string{notSent: "failed", delivered: "delivered", refused: "refused", inDoubt: "in_doubt", unsendable: "unfit"}

// newReportedOutcome converts the result of an attempt for an outcomeReport.
func newReportedOutcome(a attemptResult) reportedOutcome {
	o := a.outcome
	r := reportedOutcome{
		Event: a.delivery.ref, Result: reportedVerdicts[o.effect], Status: o.status, Abort: o.directive == directiveAbort, Wait: o.retryAfter.Milliseconds(),
	}
	if o.err != nil {
		r.Reason = o.err.Error()
	}
	if a.unsentErr != nil {
		r.Result = resultUnsent
	}
	return r
}

// applyReport applies the reported outcomes to the events that the reporting run left without one.
func (l *lane) applyReport(r outcomeReport, now time.Time) {
	for _, one := range r.Outcomes {
		v := slices.Index(reportedVerdicts, one.Result)
		if r.Epoch == 0 || v < 0 && one.Result != resultUnsent {
			continue
		}
		d := l.takeOrphan(one.Event, r.Epoch)
		if d == nil {
			continue
		}
		if one.Result == resultUnsent {
			l.withdraw(d, now)
			l.schedule(d, now)
			continue
		}
		o := outcome{effect: effect(v), status: one.Status, retryAfter: time.Duration(one.Wait) * time.Millisecond}
		if o.effect != delivered {
			o.err = errors.New(one.Reason)
		}
		if one.Abort {
			o.directive = directiveAbort
		}
		l.recordAttempt(d, o, now)
		l.applyOutcome(d, o, now)
	}
}

// takeOrphan returns the delivery of ref if the run with the given epoch left it without an outcome, and removes it
// from the due heap. It returns nil if the event has been sent again or an operator has decided about it.
func (l *lane) takeOrphan(ref string, epoch int64) *delivery {
	d := l.unsettled[ref]
	switch {
	case d == nil && l.notes.byRef[ref].Epoch == epoch: // in_doubt is "drop"
		d = &delivery{ref: ref, key: ref, attempt: 1} // its own ordering key: it is too late to keep its order
		l.deleteNote(ref)
		l.addToKeyQueue(d)
	case d == nil || d.orphanEpoch != epoch || l.active[ref] != nil:
		return nil
	}
	if i := slices.Index(l.due, d); i >= 0 {
		heap.Remove(&l.due, i)
	}
	d.orphanEpoch = 0
	return d
}

// restartLog continues where the stream has become another log, as cause says: at its start, or after the messages that
// it has kept.
func (l *lane) restartLog(cause error) {
	var after events.Position
	if rewind, ok := errors.AsType[*natslog.RewindError](cause); ok && rewind.Kept > 0 {
		if after = l.position; uint64(after.Rev) > rewind.Kept {
			after = events.Position{Rev: int64(rewind.Kept), Name: natslog.AfterAllNames}
		}
	}
	l.startLog(after)
	l.queue, l.needsSeek = nil, true
}

// disown edits the ledger of another account before the lane is restored from it, and queues the same changes for the
// store. All its events become inherited dead letters. Its attempts, reasons and ordering keys are deleted, because
// they may quote that account's data or responses.
func (l *lane) disown(found *ledger, now time.Time) {
	dead := found.entries[deadDir]
	for ref, e := range dead {
		dead[ref] = entry{Attempt: e.Attempt, First: e.First, Since: e.Since, Reason: errInherited.Error(), Match: matchInherited}
		l.changes[ref] = []state.Change{{Name: deadDir + ref, Value: mustMarshal(dead[ref])}}
	}
	for _, f := range found.orphanedIntents() {
		if f.Unsent {
			found.entries[waitingDir][f.Event] = entry{}
			continue
		}
		found.entries[doubtDir][f.Event] = entry{Attempt: f.Attempt, First: f.First}
		delete(found.entries[waitingDir], f.Event)
		l.queueDelete(f.Event, waitingDir)
	}
	for _, dir := range []string{waitingDir, doubtDir} {
		for ref, e := range found.entries[dir] {
			d := &delivery{ref: ref, attempt: e.Attempt, firstAttemptAt: e.First}
			l.trackUnsettled(d, dir, 0)
			l.withhold(d, errInherited, now)
		}
		clear(found.entries[dir])
	}
	for slot := range found.attempts {
		l.queueDelete(attemptsDir+slot, "")
	}
	c := found.cursor
	found.attempts, c.Flight, c.Taken, c.Aside = nil, nil, nil, nil
}

// checkpoints holds a lane's checkpoint of its stream, as it is now and as it was last written.
type checkpoints struct {
	current, stored natslog.Checkpoint
	deferredAcks    []string // see releaseAcks
}

// releaseAcks returns the refs that may be acknowledged now, and defers those after the stored position: excluded
// events behind a queued one. A stream may delete what is acknowledged, which the next run would take for a loss.
func (c *checkpoints) releaseAcks(refs []string) (released []string) {
	lastRead := c.current.Consumed
	if n := len(c.current.Read); n > 0 {
		lastRead = c.current.Read[n-1]
	}
	isAhead := func(ref string) bool {
		_, _, at, _ := eventlog.ParseRef(ref)
		return uint64(at.Rev) > c.stored.Consumed && uint64(at.Rev) <= lastRead
	}
	for len(c.deferredAcks) > 0 && !isAhead(c.deferredAcks[0]) {
		released, c.deferredAcks = append(released, c.deferredAcks[0]), c.deferredAcks[1:]
	}
	for _, ref := range refs {
		if isAhead(ref) {
			c.deferredAcks = append(c.deferredAcks, ref)
		} else {
			released = append(released, ref)
		}
	}
	return released
}

// prepareWrite returns the checkpoint to store in a cursor at the given position.
func (c *checkpoints) prepareWrite(at events.Position) natslog.Checkpoint {
	c.current.Consume(uint64(at.Rev))
	c.stored = c.current.ForgetRead()
	return c.stored
}
