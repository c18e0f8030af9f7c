package cluster

import (
	"encoding/json"
	"time"
)

// A gap is a resource's downtime. It begins when the last runner stopped or was last known to run, never when another
// node noticed. The sources, best first:
//
//   - the claim, if the holder handed it off or released it;
//   - the record in the holder's key that its term has ended (Over.Silent), if this node saw it being written;
//   - the holder's key itself, which proves a renewal within the last TTL (recordLivePeers);
//   - this node's view from its previous term (inheritLosses).
//
// Without any of them, the next runner gets a gap without a start time.
//
// Downtime is for the history and the metrics, and may be an estimate. It doesn't say which messages are missing,
// because a runner may have been behind or cut off before it stopped. Only the runner knows that, so its
// Condition.Complete travels beside the gap, and nothing ever stands in for it.

// gap is the time since a hold last had a runner. The zero value means that there is no gap or the resource is new.
type gap struct {
	from    Instant    // start by this node's clock
	wall    *time.Time // start by the wall clock of the node that handed it off; nil: no hand-off
	unknown bool       // there is a gap, and its beginning is unknown
}

// length returns the gap's length at now, or -1 if there is no gap or its start is unknown.
func (g gap) length(now Instant) time.Duration {
	switch {
	case g.unknown:
	case g.wall != nil:
		return max(time.Since(*g.wall), 0)
	case g.from != 0:
		return now.Sub(g.from)
	}
	return -1
}

// markIdle records that h has no run for a reason of its own: it waits after a failure, is done, or has a refused spec.
// That time is no downtime of the move that brought it here, or of the next. Otherwise one resource that is broken for
// a day would give a drain of 0.2 s the downtime of a day. Its runner still learns when it last ran.
func (h *hold) markIdle() { h.isIdle, h.gapStartAt = true, 0 }

// measureDowntime returns the downtime that the last move of h has caused up to now, or -1 if there is none or it is
// unknown.
func (h *hold) measureDowntime(now Instant) time.Duration {
	if h.isIdle {
		return min(h.gap.length(now), time.Duration(h.initialClaim.Gap))
	}
	return h.gap.length(now)
}

// loss records how a resource lost its runner. It may be shared, and is never changed.
type loss struct {
	node        string     // the lost holder; empty if the claim was released or the holder is unknown
	lastAliveAt Instant    // when the resource was last known to run; 0: unknown
	complete    *time.Time // see hold.complete
}

// unclaimedAtStart is the loss of a resource that had no claim in a view's first listing. It may never have run.
var unclaimedAtStart loss

// instantOf converts a time of day to this node's clock. The zero time, which means unknown, becomes 0.
func instantOf(wall time.Time, now Instant) Instant {
	if wall.IsZero() {
		return 0
	}
	return now.Add(-max(time.Since(wall), 0))
}

// expiryLag is how long etcd may keep a lease that has expired.
const expiryLag = 500 * time.Millisecond

// recordLivePeers records that each node whose key existed at b.Fresh had renewed its lease within the preceding TTL.
// That doesn't hold after an election, which extends every lease by its TTL and an election timeout.
func (v *view) recordLivePeers(b Batch, now Instant) {
	if b.Leader == 0 {
		return
	}
	if b.Leader != v.leader {
		v.leader, v.leaderSince = b.Leader, now
	}
	for _, p := range v.members {
		ttl := time.Duration(p.TTL)
		renewed := b.Fresh.Add(-ttl - expiryLag)
		if renewed.Sub(v.leaderSince) > ttl/2 { // an election timeout is less than half of a TTL, see newTiming
			p.lastAliveAt = max(p.lastAliveAt, renewed)
		}
	}
}

// releasedLoss returns the loss that a released claim records, nil if it records none.
func releasedLoss(claim []byte, now Instant) *loss {
	var c ClaimValue
	if json.Unmarshal(claim, &c) != nil || c.Stopped == nil {
		return nil
	}
	return &loss{lastAliveAt: instantOf(*c.Stopped, now), complete: c.Complete}
}

// lastLoss returns the loss record for a slot from an old view, assuming that its last runner has stopped by now. s may
// be nil.
func (s *slot) lastLoss() *loss {
	switch {
	case s == nil:
	case s.lost != nil:
		return s.lost
	case s.holder != nil:
		return &loss{node: s.holder.id, lastAliveAt: s.holder.lastAliveAt}
	case s.claimRev != 0:
		return &loss{lastAliveAt: s.unheldSince}
	}
	return &unclaimedAtStart
}

// inheritLosses completes a first listing with the view of the previous term. A listing shows neither that a resource
// has run, nor when.
func (v *view) inheritLosses(old *view) {
	for term, p := range v.terms {
		if was := old.terms[term]; was != nil {
			p.lastAliveAt = max(p.lastAliveAt, was.lastAliveAt)
		}
	}
	for key, s := range v.slots {
		switch was := old.slots[key]; {
		case s.claimRev == 0:
			s.lost = was.lastLoss()
		case was != nil && was.claimRev == s.claimRev && was.lost != nil:
			s.lost = was.lost
		}
	}
}

// saveLosses records in the view, for the next term, when the runners of an ended term were last known to run.
func (l *Loop) saveLosses(lastSeen, now Instant) {
	if me := l.view.terms[l.term.id]; me != nil {
		me.lastAliveAt = lastSeen
	}
	for _, h := range l.holds {
		if h.hasOpenGap() && l.isOwnClaim(h.slot) {
			h.slot.lost = &loss{l.cfg.Self.ID, min(lastSeen, instantOf(h.findDowntimeStart(now), now)), h.complete}
		}
	}
}

// gapOf returns the gap of an unheld resource.
func (l *Loop) gapOf(s *slot) gap {
	switch {
	case s.lost == &unclaimedAtStart && !l.used.beforeListing:
	case s.lost != nil:
		return gap{from: s.lost.lastAliveAt, unknown: s.lost.lastAliveAt == 0}
	case s.claimRev != 0:
		return gap{from: s.unheldSince}
	}
	return gap{}
}

// hasOpenGap reports whether h has a gap that began before its last runner stopped, or that no run has closed yet.
func (h *hold) hasOpenGap() bool { return h.complete != nil || h.downSince != nil || h.gap != gap{} }

// lastRun returns when the previous run ended, or until when it was complete; the zero time if that is unknown.
func (h *hold) lastRun(now Instant) time.Time {
	if h.complete != nil {
		return *h.complete
	}
	return h.findDowntimeStart(now)
}

// findDowntimeStart returns when the resource was last known to be open, or the zero time if that is unknown.
func (h *hold) findDowntimeStart(now Instant) time.Time {
	if h.downSince != nil {
		return *h.downSince
	}
	if gap := h.gap.length(now); gap >= 0 {
		return time.Now().Add(-gap)
	}
	if h.stopped != nil {
		return *h.stopped
	}
	return time.Time{}
}

// stopTimes returns ClaimValue.Stopped and Complete for the next holder. A hold that never ran here passes on the gap
// that it inherited.
func (h *hold) stopTimes(now Instant) (stopped, complete *time.Time) {
	switch {
	case h.complete == nil && h.downSince != nil && !h.downSince.IsZero(): // its runs have neither opened nor reported
		return h.downSince, nil
	case h.complete == nil && h.downSince != nil:
		return h.stopped, new(time.Time) // only a zero Complete keeps the next LastRun unknown
	case h.gap == gap{}:
		return h.stopped, h.complete
	case h.gap.unknown:
		return new(time.Now()), new(h.lastRun(now))
	}
	return new(time.Now().Add(-h.gap.length(now))), h.complete
}

// UsedPath is a key that exists once any node has run a resource. Without it, a node that starts after all others have
// stopped could not distinguish its resources from those of a new cluster, which have no gap.
const UsedPath = "used"

// usedMarker is a term's knowledge of the key at UsedPath.
type usedMarker struct {
	listedAt      int64 // the revision of the term's first listing
	beforeListing bool  // the key was written before that listing
	recorded      bool  // the key exists, or is being written
}

// onRead records the state of the key when the node registered.
func (u *usedMarker) onRead(key Record) {
	u.recorded = !key.Deleted
	u.beforeListing = u.recorded && key.Rev <= u.listedAt
}

// recordUse creates UsedPath once this node has claimed its first resources. It waits until no bid is left, so that the
// nodes of a new cluster, which start together, report no gap for their first claims.
func (l *Loop) recordUse(now Instant) {
	if l.used.recorded || len(l.holds) == 0 || len(l.pendingBids) > 0 || l.view.peer(l.cfg.Self.ID).toClaim.n > 0 || now < l.requestRetryAt {
		return
	}
	l.used.recorded = true
	l.enqueue(request{
		op: Op{If: []Guard{{UsedPath, 0}}, Path: UsedPath, Value: []byte("{}")},
		then: func(_ Result, _ Answer, err error) {
			if err != nil {
				l.used.recorded = false
				l.backOffRequests()
			}
		},
	})
}
