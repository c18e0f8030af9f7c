package cluster

import "time"

// A resource that moves to a node in a crash loop is interrupted twice: by the move, and by the next crash. So
// rebalancing gives such a node nothing until it has lasted a while (package crashloop).
//
// Each node counts the crashes that it has seen itself, so nodes may disagree. The plan therefore ignores crashes: the
// node still gets resources that have no holder, or whose holder is leaving.

// asTime converts an Instant for package crashloop, which uses only differences of times.
func (i Instant) asTime() time.Time { return time.Unix(0, int64(i)) }

// recordDeparture records how the term of p has ended. over is the record of that end, or nil if there is none. As in
// the history, an end that no supervisor has reported is a crash unless the node itself or an outage explains it.
func (v *view) recordDeparture(p *peer, over *Over, st foldContext) {
	crashes, at := &v.balance.crashes, st.now.asTime()
	switch {
	case p.Leaving:
		crashes.RecordShutdown(p.id, at)
	case over != nil && over.Ended != "":
		crashes.RecordCrash(p.id, at)
	case over != nil && over.Reason != "", !st.isOrdered(), st.now < p.excusedUntil, p.id == v.self:
		crashes.RecordEnd(p.id, at)
	default:
		crashes.RecordCrash(p.id, at)
	}
}

// recordOutage records that this node has been out of contact with the store until now. Other nodes may have been too,
// so their terms may yet end because of it.
func (v *view) recordOutage(now Instant) {
	v.outageEndedAt = now
	for _, p := range v.members {
		p.excusedUntil = now.Add(2 * time.Duration(p.TTL))
	}
}

// inheritCrashes completes a first listing with the crashes that the view of the previous term has counted.
func (v *view) inheritCrashes(old *view, now Instant) {
	if !old.listing.done {
		return
	}
	v.recordOutage(now)
	v.balance.crashes = old.balance.crashes
	for _, p := range old.members {
		v.balance.crashes.RecordEnd(p.id, now.asTime())
	}
	for _, p := range v.members {
		v.balance.crashes.RecordJoin(p.id, now.asTime())
	}
}

// updateCrashLoops brings peer.crashLooping up to date. A node whose wait has ended gets its share as after a join.
func (v *view) updateCrashLoops(now Instant) {
	for _, p := range v.members {
		looping := v.balance.crashes.FindWait(p.id, now.asTime()) > 0
		if p.crashLooping && !looping {
			v.startExactBalance(now)
		}
		p.crashLooping = looping
	}
}
