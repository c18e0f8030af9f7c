package cluster

import (
	"container/heap"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/internal/base/text"
)

// hold is one claim on a lease of this term, together with its runner and status. Event handlers only record facts in a
// hold and mark it dirty. Loop.advance alone decides the next step.
type hold struct {
	key          Key
	slot         *slot  // has the newest record of the claim
	lease        *lease // the claim's lease
	epoch        int64  // mod revision of the claim, as last seen by advance
	spentEpoch   int64  // epochs up to this one must never run again
	change       string // how the claim was obtained: one of the Change constants
	gap          gap
	initialClaim *ClaimValue // the claim's value on arrival; shared between holds, so read-only

	spec    json.RawMessage // the last valid spec
	specRev int64           // mod revision of spec; 0: not read yet
	refused refusal         // why the resource, or its newest spec, isn't run
	warning error           // why spec would be rejected if it were put now

	run           *run
	gapStartAt    Instant     // start of the gap, until recordOpened has recorded its end; else 0
	stopped       *time.Time  // when the last run returned, by the wall clock; nil: no run yet
	downSince     *time.Time  // start of the gap that no run of this hold has closed by opening; nil: there is none
	complete      *time.Time  // the Condition.Complete of the last run on any node; nil: none is known
	nextRequestAt Instant     // no request before this time, because the last one failed
	retry         *retryState // may be shared: modify it through mutableRetry
	move          *move       // the queued or begun hand-off; nil: none
	leftover      *leftover   // the buffer of the last run, until the next one starts; usually nil
	lostAtStop    int         // messages that the stop of the last run has discarded
	stored        storedState

	isIdle         bool // see markIdle; set until a run has opened
	specChanged    bool // a newer valid spec is waiting for the run to end
	retried        bool // an operator's retry is waiting for the next run
	lastGoodRead   bool // the store was checked for a last valid spec
	requestPending bool // a request about the claim is in flight
	dirty          bool // the hold is in termState.dirty
}

// refusal records that the spec at revision rev is not run, and why.
type refusal struct {
	state string // stateInvalid, stateQuarantined or stateDone; "": no refusal
	rev   int64
	err   error
	// revoked is set for stateDone when an operator has asked to run the resource again.
	revoked bool
}

// Resource states that the loop sets, as opposed to those that a runner reports.
const (
	stateStarting    = "starting"
	stateRunning     = "running"
	stateStopping    = "stopping"
	stateFailed      = "failed"
	stateQuarantined = "quarantined" // no node can run it until the spec changes
	stateInvalid     = "invalid"     // the newest spec is invalid; an older one may be running
	stateDone        = "done"        // the work is finished; it runs again after a new spec or a restart
	stateHeld        = "held"
	statePending     = "pending"
)

var errUnknownKind = errors.New("this node has no runner for this kind")

func (h *hold) String() string { return fmt.Sprintf("%s@%d", h.key, h.epoch) }

// refuse blocks the current spec from running until it changes.
func (h *hold) refuse(state string, err error) {
	h.refused = refusal{state: state, rev: h.specRev, err: err}
}

// isBlocked reports whether the refusal applies to the spec that would be run, and not only to a newer one.
func (h *hold) isBlocked() bool { return h.refused.state != "" && h.refused.rev == h.specRev }

// isMoving reports whether a hand-off of the hold has begun.
func (h *hold) isMoving() bool { return h.move != nil && h.move.begun }

// The following functions record facts in a hold, from records, responses and timers.

// onRecord is the view's callback for each newer record of a resource or its claim. It creates a hold for a new claim
// of this term, and queues the check of a changed spec.
func (l *Loop) onRecord(s *slot, rec Record) {
	h := l.holds[s.key]
	if h == nil && l.isOwnClaim(s) && l.term.index[s.lease] != nil {
		h = l.newHold(s)
	}
	if h == nil {
		if rec.Deleted && l.shouldDeleteOrphan(s) {
			l.orphaned = append(l.orphaned, s.key)
		}
		return
	}
	h.slot = s
	if rec.Path == ClaimPath(s.key) && isReleasedClaim(rec.Value) {
		// the deletion may still be in flight, so running again needs a rewritten claim
		h.spentEpoch = max(h.spentEpoch, rec.Rev)
	}
	switch {
	case rec.Path == ResourcePath(s.key) && !rec.Deleted:
		if h.refused.state == stateDone && rec.Created > h.specRev {
			h.spec = nil // the resource was recreated, so even the same spec is a new job
		}
		var restart func()
		if run := h.run; run != nil && rec.Created > max(h.specRev, run.epoch) {
			// The resource was removed and recreated between two turns. The run belongs to the old one, even if the
			// spec is the same.
			restart = func() { h.specChanged = h.specChanged || h.run == run }
		}
		l.checkHoldSpec(h, rec.Value, rec.Rev, restart)
	case rec.Path == ClaimPath(s.key) && !rec.Deleted && h.epoch == 0:
		if claim, err := l.claims.Decode(rec.Value); err == nil {
			h.onClaim(claim, l.cfg.Clock())
		}
	}
	l.markDirty(h)
}

// newHold starts tracking a claim that has appeared on a lease of this term, through a bid, a hand-off, or a request
// whose response was lost.
func (l *Loop) newHold(s *slot) *hold {
	h := &hold{key: s.key, slot: s, change: ChangeAdopted, initialClaim: &unreadClaim, retry: &emptyRetryState}
	if bid, ok := l.pendingBids[s.key]; ok {
		h.change, h.gap, h.complete = bid.change, bid.gap, bid.complete
	}
	l.holds[s.key] = h
	return h
}

// unreadClaim is the placeholder for a claim value that has not been decoded yet. It must not be modified.
var unreadClaim ClaimValue

// isOwnClaim reports whether the newest record of the slot's claim is a put on a lease of this term.
func (l *Loop) isOwnClaim(s *slot) bool { return s.lease != 0 && s.lease.Term() == l.term.id }

// onClaim records a new hold's claim value. It derives the gap from the value if the claim came by a hand-off, or by a
// bid whose response was lost.
func (h *hold) onClaim(v *ClaimValue, now Instant) {
	h.initialClaim = v
	switch {
	case v.From != "":
		h.change, h.complete, h.gap = ChangeHandOff, v.Complete, gap{wall: v.Stopped, unknown: v.GapUnknown}
		h.isIdle = v.Idle
	case h.change != ChangeAdopted || v.Cause == CauseNew:
	case v.Cause == "" || v.GapUnknown:
		h.gap = gap{unknown: true}
	default:
		h.gap = gap{from: instantOf(v.Since.Add(-time.Duration(v.Gap)), now)}
	}
}

// onSpec applies a spec and the result of its Check to a hold. A refused spec is only reported: the last good spec
// keeps running.
func (l *Loop) onSpec(h *hold, spec []byte, rev int64, err error) {
	if rev == h.refused.rev && errors.Is(h.refused.err, errCheckOverdue) { // an overdue Check has finally returned
		h.refused = refusal{}
		if h.spec == nil {
			h.specRev = 0
		}
	}
	if rev <= h.specRev || rev <= h.refused.rev {
		return
	}
	l.markDirty(h)
	delete(l.view.balance.excluded, h.slot) // those nodes may be able to run the new spec
	if err != nil && !(IsTolerated(err) && l.mayHaveRun(h, rev)) {
		switch {
		case h.spec != nil && h.isBlocked() && errors.Is(err, errCheckOverdue):
			return // the recorded outcome applies until Check returns
		case h.spec == nil || h.isBlocked(): // there is no valid spec yet, or the last valid one must not run again
			h.specRev = rev
		}
		h.refused = refusal{state: stateInvalid, rev: rev, err: err}
		l.emit(Event{Type: Invalid, Key: h.key, Err: err})
		return
	}
	if h.refused.state == stateDone && h.spec != nil && sameWork(h.spec, spec) {
		h.spec, h.specRev, h.refused.rev = spec, rev, rev
		return
	}
	// Putting the spec of a failing resource again requests an immediate retry.
	_, restart := h.failedAttempts()
	if retry := h.findStall().Retry; retry != nil {
		retry()
		restart = false
	}
	h.retried = h.retried || (restart || h.refused.state == stateQuarantined) && sameWork(h.spec, spec)
	h.specChanged = h.specChanged || h.run != nil && (restart || !sameWork(h.spec, spec))
	h.spec, h.specRev = spec, rev
	h.refused = refusal{}
	h.resetRetry()
	h.warning = err
}

// markDirty schedules advance for h in this turn of the loop.
func (l *Loop) markDirty(h *hold) {
	if !h.dirty {
		h.dirty = true
		l.dirty = append(l.dirty, h)
	}
}

// markDirtyAt marks h dirty at the given instant.
func (l *Loop) markDirtyAt(h *hold, at Instant) { heap.Push(&l.alarms, alarm{at, h}) }

// markDue marks the holds dirty whose alarms have expired.
func (l *Loop) markDue(now Instant) {
	for len(l.alarms) > 0 && l.alarms[0].at <= now {
		if h := heap.Pop(&l.alarms).(alarm).hold; l.holds[h.key] == h {
			l.markDirty(h)
		}
	}
}

// alarm marks a hold dirty at a given time. Alarms are never cancelled, because an obsolete one is harmless.
type alarm struct {
	at   Instant
	hold *hold
}

// alarms is a min-heap ordered by time.
type alarms []alarm

func (a alarms) Len() int           { return len(a) }
func (a alarms) Less(i, j int) bool { return a[i].at < a[j].at }
func (a alarms) Swap(i, j int)      { a[i], a[j] = a[j], a[i] }

// Push implements heap.Interface.
func (a *alarms) Push(x any) { *a = append(*a, x.(alarm)) }

// Pop implements heap.Interface.
func (a *alarms) Pop() any {
	last := len(*a) - 1
	x := (*a)[last]
	(*a)[last] = alarm{}
	*a = (*a)[:last]
	return x
}

// The following functions decide a hold's next step.

// advanceDirty calls advance for dirty holds until none is left.
func (l *Loop) advanceDirty(now Instant) {
	for len(l.dirty) > 0 {
		dirty := l.dirty
		l.dirty = nil
		for _, h := range dirty {
			h.dirty = false
			if l.holds[h.key] == h {
				l.advance(h, now)
			}
		}
	}
}

// advance takes the next step for one hold. It is the only place that starts the hold's runner or decides to write its
// claim. Calling it again without a change is harmless.
func (l *Loop) advance(h *hold, now Instant) {
	switch mine := l.isOwnClaim(h.slot); {
	case h.run != nil:
		l.advanceRunning(h, mine, now)
	case !mine:
		l.dropHold(h, now)
	case !l.followClaim(h):
		// The lease was revoked, and its claims with it.
	case h.requestPending || now < h.nextRequestAt:
	default:
		l.advanceStopped(h, now)
	}
}

// advanceRunning stops the hold's runner if the claim was lost, or the resource was removed, paused, changed, restarted
// or is moving. mine reports whether the claim is still on a lease of this term.
func (l *Loop) advanceRunning(h *hold, mine bool, now Instant) {
	releaseReason := l.releaseReason(h)
	switch {
	case h.run.lost:
	case !mine || h.slot.claimRev != h.run.epoch:
		l.emit(Event{Type: LostClaim, Key: h.key, Epoch: h.run.epoch})
		h.run.lost = true
		l.stopRun(h, ErrClaimLost, now)
		h.run.cancelHeld(ErrClaimLost) // even if the run was already stopping and is finishing work under Held
	case h.run.stopCause != nil:
	case releaseReason != nil:
		l.stopRun(h, releaseReason, now)
	case h.isMoving() && l.leaving:
		l.stopRun(h, ErrLeaving, now)
	case h.isMoving() && !l.prepareMove(h):
		h.move = nil
		l.markDirty(h)
	case h.isMoving():
		l.stopRun(h, ErrMoving, now)
	case h.specChanged:
		l.stopRun(h, ErrChanged, now)
	case h.run.restart:
		l.stopRun(h, errRestart, now)
	default:
		l.syncLastGood(h)
	}
}

// advanceStopped takes the next step for a claim of this term that has no runner: release, hand off, rewrite, read the
// spec, or start. A runner starts only if the newest record of the claim is a put on a lease of this term (checked by
// advance), the lease is trusted and not inherited, the epoch is not spent, and the spec is valid.
func (l *Loop) advanceStopped(h *hold, now Instant) {
	releaseReason, lastGoodSynced := l.releaseReason(h), l.syncLastGood(h)
	switch {
	case releaseReason != nil:
		if l.clearStoredState(h) { // or those keys would outlive the claim; the response marks h dirty
			l.releaseClaim(h, releaseReason)
		}
	case h.refused.revoked:
		l.eraseOutcome(h)
	case h.outcomeUnrecorded():
		l.recordOutcome(h, now)
	case l.awaitsCheck(h.key):
	case h.isMoving() && (!h.move.to.acceptsWork() || l.keepsBuffer(h)):
		h.move = nil
		l.markDirty(h)
	case h.isMoving():
		if lastGoodSynced { // otherwise the next holder would have only the newest, invalid spec
			l.handOff(h)
		}
	case l.closingSince != 0:
	case h.lease.lost.Load():
		l.rewriteClaim(h)
	case h.specRev == 0:
		l.readSpec(h)
	case h.refused.state == stateInvalid && h.spec == nil && !h.lastGoodRead:
		l.readLastGood(h)
	case h.isBlocked():
		h.markIdle()
		l.passOnRefused(h, now)
	case now < h.retry.retryAt:
		h.markIdle()
	case l.waitsForMove(h): // a new run would only be stopped again
	case h.epoch <= h.spentEpoch, l.isInherited(h.lease):
		l.rewriteClaim(h)
	case h.lease.isTrusted(now, l.term.timing.stop):
		l.startRun(h, now)
	}
}

// releaseReason returns why the hold's claim must be released, or nil if it should be retained.
func (l *Loop) releaseReason(h *hold) error {
	switch {
	case h.slot.rev == 0 || h.slot.paused:
		return ErrUnwanted
	case l.cfg.Runners[h.key.Kind] == nil:
		return errUnknownKind
	}
	return nil
}

// The following functions are the steps. None blocks: each queues a request whose response is recorded as a new fact.

// followClaim updates the hold's lease and epoch to the newest record of its claim. It returns false if the claim is on
// a lease that the term no longer has.
func (l *Loop) followClaim(h *hold) bool {
	if h.lease == nil || h.lease.id != h.slot.lease {
		if h.lease != nil {
			h.lease.claims--
		}
		h.lease = l.term.index[h.slot.lease]
		if h.lease == nil {
			return false
		}
		h.lease.claims++
	}
	if h.epoch != h.slot.claimRev {
		h.epoch = h.slot.claimRev
		l.emit(Event{Type: Claimed, Key: h.key, Epoch: h.epoch, Reason: h.change})
		h.change = ChangeRenewed
	}
	return true
}

// dropHold removes a hold whose claim is no longer this node's and whose runner has returned.
func (l *Loop) dropHold(h *hold, now Instant) {
	if h.lease != nil {
		h.lease.claims--
		h.lease.emptySince = now
	}
	h.move = nil
	h.discardLeftover()
	delete(l.holds, h.key)
}

// readSpec reads the previous holder's status and, unless it is cached, the spec. This is separate from the claim's
// write because every etcd member executes a request that contains a write, serially. A read-only request runs on one
// member, concurrently with other work.
func (l *Loop) readSpec(h *hold) {
	h.requestPending = true
	spec, cached := l.view.specs.remove(h.slot)
	rev, paths := h.slot.rev, []string{StatusPath(h.key)}
	if !cached {
		paths = append(paths, ResourcePath(h.key))
	}
	l.enqueue(request{
		op: Op{Read: paths},
		then: func(res Result, _ Answer, err error) {
			l.afterRequest(h, err)
			switch {
			case err != nil:
			case !cached:
				l.onRead(h, res.Read[1], res.Read[0])
			case mayStillBeDone(res.Read[0], rev): // that depends on the spec's create revision, so the spec is read next
			// otherwise the cached spec may predate the claim, and it is read next
			case l.view.rev >= h.epoch || h.specRev != 0:
				l.onRead(h, Record{Value: []byte(spec), Rev: rev}, res.Read[0])
			}
		},
	})
}

// onRead checks the spec of a new hold and then applies its status record.
func (l *Loop) onRead(h *hold, spec, status Record) {
	if spec.Deleted {
		l.onStatus(h, status)
		return
	}
	spec.Value = text.OrBytes(spec.Value)
	l.checkHoldSpec(h, spec.Value, spec.Rev, func() {
		l.onStatus(h, status)
		if h.specRev == spec.Rev && stillDone(spec, status) {
			h.refuse(stateDone, nil)
		}
	})
}

// onStatus applies the status record that the previous holder left.
func (l *Loop) onStatus(h *hold, status Record) {
	h.adoptStatus(status, l.cfg.Self.Version, l.out.respondedAt)
	switch s := h.stored.status; {
	case s == nil:
	case s.NotHere:
		l.view.excludeNodes(h.slot, s.Tried)
	case s.SpecRev == h.specRev:
		l.view.excludeRefusers(h.slot, s.refusedBy)
	}
	if h.retry.retryAt != 0 {
		l.markDirtyAt(h, h.retry.retryAt) // nothing else would mark it dirty at that time
	}
	if h.specRev == 0 {
		l.retryLater(h) // the resource was removed; wait for the watch to deliver that
	}
}

// readLastGood reads the last valid spec that an earlier holder stored, because the newest spec is invalid.
func (l *Loop) readLastGood(h *hold) {
	h.requestPending = true
	l.enqueue(request{
		op: Op{Read: []string{StatePath(h.key, lastGoodName)}},
		then: func(res Result, _ Answer, err error) {
			if err == nil {
				h.lastGoodRead = true
				if rec := res.Read[0]; !rec.Deleted {
					h.stored.hasLastGood = true
					l.checkSpec(h.key, rec.Value, func(err error) { l.onLastGood(h, rec.Value, err) })
				}
			}
			l.afterRequest(h, err)
		},
	})
}

// onLastGood adopts the last valid spec that an earlier holder stored, if err shows that it passed Check.
func (l *Loop) onLastGood(h *hold, spec []byte, err error) {
	if h.spec == nil && h.isBlocked() && (err == nil || IsTolerated(err)) {
		h.spec, h.specRev = spec, 1 // any revision older than the rejected spec's
		l.markDirty(h)
	}
}

// rewriteClaim writes the claim again on a trusted lease of this term, because its epoch is spent or its lease is lost
// or inherited. The write yields a new epoch, which also makes any delayed request under the old epoch fail.
func (l *Loop) rewriteClaim(h *hold) {
	now := l.cfg.Clock()
	l.grantAhead(1, now)
	on := l.leaseWithRoom(now)
	if on == nil {
		l.retryLater(h)
		return
	}
	h.requestPending = true
	value := ClaimValue{Node: l.cfg.Self.ID, Origin: h.initialClaim.Origin, Arrival: h.initialClaim.Arrival}
	l.enqueue(request{
		op: Op{
			If: []Guard{{ClaimPath(h.key), h.epoch}}, Path: ClaimPath(h.key), Value: encodeClaim(value), Lease: on.id,
		},
		on:   on,
		then: func(_ Result, _ Answer, err error) { l.afterRequest(h, err) },
	})
}

// releaseClaim deletes the claim of a resource that was removed or paused, or that this node can't run. It first marks
// the claim as released. A plain deletion could be an operator's, after which the runner may still be active, so other
// nodes would wait for deletionCooldown.
func (l *Loop) releaseClaim(h *hold, why error) {
	value := ClaimValue{Node: l.cfg.Self.ID, Released: true}
	if h.hasOpenGap() {
		value.Stopped, value.Complete = new(h.findDowntimeStart(l.cfg.Clock())), h.complete
	}
	l.spendEpoch(h, Op{Value: encodeClaim(value), Lease: h.lease.id}, func(rev int64) {
		h.epoch = rev
		l.spendEpoch(h, Op{Delete: true}, func(int64) {
			l.emit(Event{Type: Released, Key: h.key, Reason: why.Error()})
			l.afterRequest(h, nil)
		})
	})
}

// spendEpoch marks the current epoch as spent and queues op as a write to the claim, guarded by that epoch. If the
// write succeeds, it calls then with the new revision.
func (l *Loop) spendEpoch(h *hold, op Op, then func(rev int64)) {
	h.requestPending = true
	h.spentEpoch = max(h.spentEpoch, h.epoch)
	op.If, op.Path = []Guard{{ClaimPath(h.key), h.epoch}}, ClaimPath(h.key)
	l.enqueue(request{op: op, then: func(res Result, ans Answer, err error) {
		if !res.Done {
			l.afterRequest(h, err)
			return
		}
		then(ans.Rev)
	}})
}

// handOff rewrites the claim of a stopped resource onto the target's intake lease. The guard on the target's node key
// makes the write fail if that node is gone, is leaving or has announced another lease.
func (l *Loop) handOff(h *hold) {
	m := h.move
	to, seen := m.to, m.to.rev
	h.requestPending = true
	h.spentEpoch = max(h.spentEpoch, h.epoch)
	l.enqueue(request{
		op: Op{
			If:    []Guard{{ClaimPath(h.key), h.epoch}, {NodePath(to.id), seen}},
			Path:  ClaimPath(h.key),
			Value: encodeClaim(l.handOffValue(h)),
			Lease: to.Intake.Lease,
		},
		then: func(res Result, ans Answer, err error) {
			h.move = nil
			l.afterRequest(h, err)
			switch {
			case res.Done:
				m.landedRev = ans.Rev
				l.emit(Event{Type: HandedOff, Key: h.key, Epoch: ans.Rev, Node: to.id})
				if m.cause == CauseTrial && h.refused.state == "" { // a refusal says nothing about this node's health
					l.trials.begin(h, to, l.cfg.Clock())
				}
			case errors.Is(err, ErrLeaseNotFound):
				to.intakeGoneRev = seen
			case err == nil:
				l.retryLater(h) // wait for the watch to deliver the target's change before retrying
			}
		},
	})
}

// handOffValue returns the claim value for the next holder. A node that is leaving or draining names itself as the
// origin, so that the resource returns to it first. The exception is a resource whose own origin is present: it is
// moving for the second time and settles on its target.
func (l *Loop) handOffValue(h *hold) ClaimValue {
	v := ClaimValue{Node: h.move.to.id, From: l.cfg.Self.ID}
	v.Stopped, v.Complete = h.stopTimes(l.cfg.Clock())
	v.Arrival = Arrival{Since: wallClock(), Cause: h.move.cause, GapUnknown: h.gap.unknown, Idle: h.isIdle}
	if v.Stopped != nil && v.Cause != "" && !v.GapUnknown && !v.Idle {
		// The history computes the stop time as Since minus Gap, so both derive from one clock reading.
		v.Gap = Duration(max(v.Since.Sub(*v.Stopped), 0).Round(time.Millisecond))
	}
	if l.isEvacuating() && l.view.peer(h.initialClaim.Origin) == nil {
		v.Origin = l.cfg.Self.ID
	}
	return v
}

// afterRequest marks h dirty after the response to a request about it, with a delay if err is not nil.
func (l *Loop) afterRequest(h *hold, err error) {
	h.requestPending = false
	if err != nil {
		l.retryLater(h)
		return
	}
	l.markDirty(h)
}

// retryLater blocks requests about h for retryInterval and marks it dirty afterwards.
func (l *Loop) retryLater(h *hold) {
	h.nextRequestAt = l.cfg.Clock().Add(retryInterval)
	l.markDirtyAt(h, h.nextRequestAt)
}

// encodeClaim encodes the value of a claim.
func encodeClaim(v ClaimValue) []byte {
	text, err := json.Marshal(v)
	if err != nil {
		panic(errors.Join(errors.New("encode claim value"), err)) // strings and a time always encode
	}
	return text
}
