package cluster

import (
	"container/heap"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/internal/text"
)

// hold is one claim on a lease of this term, its runner, and what is known about both. Everybody only notes facts in it
// and marks it; advance alone decides what is done next.
type hold struct {
	key          Key
	slot         *slot  // the claim as of the newest record
	lease        *lease // that the claim is on
	epoch        int64  // mod revision of the claim, as of when advance last looked
	spentEpoch   int64  // epochs up to this one never run again
	change       string // how the claim came: one of the Change constants
	gap          gap
	initialClaim *ClaimValue // as it was when it came; shared with what came along

	spec    json.RawMessage // the last good one
	specRev int64           // its mod revision; 0: not read yet
	refused refusal         // why nothing is run, or why a newer spec isn't
	warning error           // why the spec would be refused if it were put now

	run           *run
	gapStartAt    Instant     // since when nobody has run it, until others can be told when it was open; 0: they were
	stopped       *time.Time  // when its last run had returned, by the wall clock; nil: there was none
	complete      *time.Time  // until when that, here or elsewhere, had passed on all that came in; nil: until it returned
	nextRequestAt Instant     // no request before this, since the last one went wrong
	retry         *retryState // to change it, use ownTrouble
	move          *move       // to another node, decided or begun; nil: it stays
	stored        storedState

	specChanged    bool // a newer good spec waits for the run to end
	lastGoodRead   bool // for a last good spec in the store
	requestPending bool // a request about the claim is under way
	dirty          bool // in Loop.dirty
}

// refusal says that a spec is not run, and which.
type refusal struct {
	state string // stateInvalid, stateQuarantined, stateDone; "" for none
	rev   int64
	err   error
}

// The states of a resource that its runner has no word for.
const (
	stateStarting    = "starting"
	stateRunning     = "running"
	stateStopping    = "stopping"
	stateFailed      = "failed"
	stateQuarantined = "quarantined" // no node can run it until the spec changes
	stateInvalid     = "invalid"     // the newest spec can't be run; an older one may be running
	stateDone        = "done"        // the work ended; until the spec changes there is none
	stateHeld        = "held"
	statePending     = "pending"
)

var errUnknownKind = errors.New("this node runs no such kind")

func (h *hold) String() string { return fmt.Sprintf("%s@%d", h.key, h.epoch) }

// refuse keeps the present spec from being run until it changes.
func (h *hold) refuse(state string, err error) { h.refused = refusal{state, h.specRev, err} }

// isBlocked tells whether the last good spec is not to be run.
func (h *hold) isBlocked() bool { return h.refused.state != "" && h.refused.rev == h.specRev }

// isMoving tells whether the hold is on its way to another node.
func (h *hold) isMoving() bool { return h.move != nil && h.move.begun }

// Facts: what is noted of a hold as records, answers, returned runners and the clock bring it.

// onRecord is told by the view of every newer record of a resource or its claim.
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
		h.spentEpoch = max(h.spentEpoch, rec.Rev) // its release may still be on its way: to run again, the claim must be written anew
	}
	switch {
	case rec.Path == ResourcePath(s.key) && !rec.Deleted:
		if h.refused.state == stateDone && rec.Created > h.specRev {
			h.spec = nil // it was removed since, so even the same spec is a new job
		}
		var restart func()
		if run := h.run; run != nil && rec.Created > max(h.specRev, run.epoch) {
			// It was removed and put again between two turns. The run is the old resource's, even if the spec is the same.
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

// newHold begins to look after a claim that has come to a lease of this term: by a bid, from another node, or by a
// request of which no answer came.
func (l *Loop) newHold(s *slot) *hold {
	h := &hold{key: s.key, slot: s, change: ChangeAdopted, initialClaim: &unreadClaim, retry: &emptyRetryState}
	if bid, ok := l.pendingBids[s.key]; ok {
		h.change, h.gap = bid.change, bid.gap
	}
	l.holds[s.key] = h
	return h
}

// unreadClaim stands for the value of a claim until that is read. It is never changed.
var unreadClaim ClaimValue

// isOwnClaim tells whether the newest record of a claim is a put on a lease of this term.
func (l *Loop) isOwnClaim(s *slot) bool { return s.lease != 0 && s.lease.Term() == l.term.id }

// onClaim notes how a claim came: from another node, or by a bid of this one whose answer was lost.
func (h *hold) onClaim(v *ClaimValue, now Instant) {
	h.initialClaim = v
	switch {
	case v.From != "":
		h.change, h.complete, h.gap = ChangeHandOff, v.Complete, gap{wall: v.Stopped, unknown: v.GapUnknown}
	case h.change != ChangeAdopted || v.Cause == CauseNew:
	case v.Cause == "" || v.GapUnknown:
		h.gap = gap{unknown: true}
	default:
		h.gap = gap{from: instantOf(v.Since.Add(-time.Duration(v.Gap)), now)}
	}
}

// onSpec applies a spec and the result of its Check to a hold. A refused spec is only reported: the last good spec keeps
// running.
func (l *Loop) onSpec(h *hold, spec []byte, rev int64, err error) {
	if rev == h.refused.rev && errors.Is(h.refused.err, errCheckOverdue) { // Check has returned after all
		h.refused = refusal{}
		if h.spec == nil {
			h.specRev = 0
		}
	}
	if rev <= h.specRev || rev <= h.refused.rev {
		return
	}
	l.markDirty(h)
	if err != nil && !(IsOverlooked(err) && l.mayHaveRun(h, rev)) {
		switch {
		case h.spec != nil && h.isBlocked() && errors.Is(err, errCheckOverdue):
			return // its outcome stands until there is a verdict
		case h.spec == nil || h.isBlocked(): // nothing has been good yet, or the last good spec is not to run again
			h.specRev = rev
		}
		h.refused = refusal{stateInvalid, rev, err}
		l.emit(Event{Type: Invalid, Key: h.key, Err: err})
		return
	}
	if h.refused.state == stateDone && h.spec != nil && sameWork(h.spec, spec) {
		h.spec, h.specRev, h.refused.rev = spec, rev, rev
		return
	}
	// A spec put again while it is in trouble asks for it to be tried again now.
	_, failing := h.failedAttempts()
	h.specChanged = h.specChanged || h.run != nil && (failing || !sameWork(h.spec, spec))
	h.spec, h.specRev = spec, rev
	h.refused = refusal{}
	h.retry = &emptyRetryState
	h.warning = err
}

// mayHaveRun tells whether a spec may have been run by an earlier version, which let pass what this one refuses: it was
// there before this node was, or it came with a claim under which others have run it. That they did not is in status/,
// which adoptTrouble reads.
func (l *Loop) mayHaveRun(h *hold, rev int64) bool {
	return rev <= l.firstListRev || h.specRev == 0 && h.nextRunChange() != ChangeNew
}

// markDirty has advance called for a hold in this turn of the loop.
func (l *Loop) markDirty(h *hold) {
	if !h.dirty {
		h.dirty = true
		l.dirty = append(l.dirty, h)
	}
}

// markDirtyAt does so at a time.
func (l *Loop) markDirtyAt(h *hold, at Instant) { heap.Push(&l.alarms, alarm{at, h}) }

// markDue marks the holds whose time has come.
func (l *Loop) markDue(now Instant) {
	for len(l.alarms) > 0 && l.alarms[0].at <= now {
		if h := heap.Pop(&l.alarms).(alarm).hold; l.holds[h.key] == h {
			l.markDirty(h)
		}
	}
}

// alarm has a hold marked at a time. One that is no longer needed does no harm.
type alarm struct {
	at   Instant
	hold *hold
}

// alarms is a heap, the earliest first.
type alarms []alarm

func (a alarms) Len() int           { return len(a) }
func (a alarms) Less(i, j int) bool { return a[i].at < a[j].at }
func (a alarms) Swap(i, j int)      { a[i], a[j] = a[j], a[i] }

// Push is for package heap.
func (a *alarms) Push(x any) { *a = append(*a, x.(alarm)) }

// Pop is for package heap.
func (a *alarms) Pop() any {
	last := len(*a) - 1
	x := (*a)[last]
	(*a)[last] = alarm{}
	*a = (*a)[:last]
	return x
}

// The decision.

// advanceDirty takes the next step for every hold about which something has changed.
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

// advance takes the next step for one hold. Nothing else starts or stops its runner, or writes to its claim. To be
// called again does no harm.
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

// advanceRunning decides whether a runner is to stop.
func (l *Loop) advanceRunning(h *hold, mine bool, now Instant) {
	releaseReason := l.releaseReason(h)
	switch {
	case h.run.lost:
	case !mine || h.slot.claimRev != h.run.epoch:
		l.emit(Event{Type: LostClaim, Key: h.key, Epoch: h.run.epoch})
		h.run.lost = true
		l.stopRun(h, ErrClaimLost, now)
		h.run.cancelHeld(ErrClaimLost) // also if it was stopping already, and is finishing something
	case h.run.stopCause != nil:
	case releaseReason != nil:
		l.stopRun(h, releaseReason, now)
	case h.isMoving() && l.leaving:
		l.stopRun(h, ErrLeaving, now)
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

// advanceStopped decides what becomes of a claim of this node on which nothing runs. A runner starts only when the
// newest record of the claim is a put on a trusted lease of this term (advance saw to the first half), its epoch is not
// spent, and its spec is good.
func (l *Loop) advanceStopped(h *hold, now Instant) {
	releaseReason, lastGoodSynced := l.releaseReason(h), l.syncLastGood(h)
	switch {
	case releaseReason != nil:
		if l.clearStoredState(h) { // else they would outlive the claim; the answer brings us back here
			l.releaseClaim(h, releaseReason)
		}
	case h.outcomeUnrecorded():
		l.recordOutcome(h, now)
	case l.awaitsCheck(h.key):
	case h.isMoving() && !h.move.to.acceptsWork():
		h.move = nil
		l.markDirty(h)
	case h.isMoving():
		if lastGoodSynced { // else the next holder would have only the newest spec, which is invalid
			l.handOff(h)
		}
	case l.closingSince != 0:
	case h.lease.lost.Load():
		l.rewriteClaim(h)
	case h.specRev == 0:
		l.readSpec(h)
	case h.refused.state == stateInvalid && h.spec == nil && !h.lastGoodRead:
		l.readLastGood(h)
	case h.isBlocked() || now < h.retry.retryAt:
	case l.waitsForMove(h): // a new run would only be stopped again
	case h.epoch <= h.spentEpoch:
		l.rewriteClaim(h)
	case h.lease.isTrusted(now, l.term.timing.stop):
		l.startRun(h, now)
	}
}

// releaseReason says why a claim is to be given back, nil if it isn't.
func (l *Loop) releaseReason(h *hold) error {
	switch {
	case h.slot.rev == 0 || h.slot.paused:
		return ErrUnwanted
	case l.cfg.Runners[h.key.Kind] == nil:
		return errUnknownKind
	}
	return nil
}

// The steps. What blocks is a request: its answer is a fact again.

// followClaim brings the hold to the newest revision of its claim. It returns false when that is on a lease that is no
// longer used.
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

// dropHold drops a hold whose claim is no longer this node's and whose runner has returned.
func (l *Loop) dropHold(h *hold, now Instant) {
	if h.lease != nil {
		h.lease.claims--
		h.lease.emptySince = now
	}
	h.move = nil
	delete(l.holds, h.key)
}

// readSpec fetches what a new holder needs: the trouble that the last one had, and the spec unless that is kept. It is
// not done with the claim: every member of the store does all that a request with a write in it asks for, one after the
// other; one that only reads costs one of them, beside all else.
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
			case mayStillBeDone(res.Read[0], rev): // that depends on when the spec was created, so it is read next
			case l.view.rev >= h.epoch || h.specRev != 0: // else it may have changed before the claim, and is read next
				l.onRead(h, Record{Value: []byte(spec), Rev: rev}, res.Read[0])
			}
		},
	})
}

// onRead takes in the spec of a new hold and, once that is checked, its status.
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

// onStatus takes in the status that the previous holder has left.
func (l *Loop) onStatus(h *hold, status Record) {
	h.adoptStatus(status, l.out.respondedAt)
	if h.stored.status != nil && h.stored.status.NotHere {
		l.view.excludeNodes(h.slot, h.stored.status.Tried)
	}
	if h.retry.retryAt != 0 {
		l.markDirtyAt(h, h.retry.retryAt) // nothing else would have it looked at then
	}
	if h.specRev == 0 {
		l.retryLater(h) // it was removed, and the watch is to tell of that
	}
}

// readLastGood looks for the last good spec that an earlier holder kept, since the newest is invalid.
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

// onLastGood takes in the verdict on the last good spec that an earlier holder kept.
func (l *Loop) onLastGood(h *hold, spec []byte, err error) {
	if h.spec == nil && h.isBlocked() && (err == nil || IsOverlooked(err)) {
		h.spec, h.specRev = spec, 1 // older than the one refused
		l.markDirty(h)
	}
}

// rewriteClaim puts the claim on a lease of this node again, under a new epoch: the present one is spent, or its lease is
// lost. It also makes any request about the present epoch fail that is still on its way.
func (l *Loop) rewriteClaim(h *hold) {
	now := l.cfg.Clock()
	l.grantAhead(1, now)
	on := l.leaseWithRoom(now)
	if on == nil {
		l.retryLater(h)
		return
	}
	h.requestPending = true
	value := ClaimValue{Node: l.cfg.Self.ID, Origin: h.initialClaim.Origin}
	if l.AllRead(FormArrival) {
		value.Arrival = h.initialClaim.Arrival
	}
	l.enqueue(request{
		op: Op{
			If: []Guard{{ClaimPath(h.key), h.epoch}}, Path: ClaimPath(h.key), Value: encodeClaim(value), Lease: on.id,
		},
		on:   on,
		then: func(_ Result, _ Answer, err error) { l.afterRequest(h, err) },
	})
}

// releaseClaim gives a claim back that nobody is to run: the resource was removed or paused, or can't run here. The claim
// first says so itself. Its deletion alone could be an operator's, who knows nothing of the runner: after that, others
// have to wait.
func (l *Loop) releaseClaim(h *hold, why error) {
	value := ClaimValue{Node: l.cfg.Self.ID, Released: true}
	if h.hasOpenGap() {
		value.Complete = new(h.lastRun(l.cfg.Clock()))
	}
	l.spendEpoch(h, Op{Value: encodeClaim(value), Lease: h.lease.id}, func(rev int64) {
		h.epoch = rev
		l.spendEpoch(h, Op{Delete: true}, func(int64) {
			l.emit(Event{Type: Released, Key: h.key, Reason: why.Error()})
			l.afterRequest(h, nil)
		})
	})
}

// spendEpoch makes a write after which nothing may run under the present epoch, and calls then once it is done.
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

// handOff rewrites the claim of a stopped resource onto the next holder's intake lease. The guard on that node's key
// makes it fail when the node has left, is leaving or has named another lease since.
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
				if m.cause == CauseTrial {
					l.trials.begin(h, to, l.cfg.Clock())
				}
			case errors.Is(err, ErrLeaseNotFound):
				to.intakeGoneRev = seen
			case err == nil:
				l.retryLater(h) // the watch is to tell what became of the target before it is tried again
			}
		},
	})
}

// handOffValue returns the claim that the next holder gets. A node that leaves or is drained is its origin, to be given it
// back first when it takes its part again, unless the resource has come from another such node: then it has moved
// twice, and is at home where it goes.
func (l *Loop) handOffValue(h *hold) ClaimValue {
	v := ClaimValue{Node: h.move.to.id, From: l.cfg.Self.ID}
	v.Stopped, v.Complete = h.stopTimes(l.cfg.Clock())
	if l.AllRead(FormArrival) {
		v.Arrival = Arrival{Since: wallClock(), Cause: h.move.cause, GapUnknown: h.gap.unknown}
	}
	if v.Stopped != nil && v.Cause != "" && !v.GapUnknown {
		// The history takes Since minus Gap for the time of the stop, so both come from one reading of the clock.
		v.Gap = Duration(max(v.Since.Sub(*v.Stopped), 0).Round(time.Millisecond))
	}
	if l.isEvacuating() && l.view.peer(h.initialClaim.Origin) == nil {
		v.Origin = l.cfg.Self.ID
	}
	return v
}

// afterRequest has a hold looked at again after a request about it was answered, later if that went wrong.
func (l *Loop) afterRequest(h *hold, err error) {
	h.requestPending = false
	if err != nil {
		l.retryLater(h)
		return
	}
	l.markDirty(h)
}

// retryLater lets no request be made about a hold for a while.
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
