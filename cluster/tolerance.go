package cluster

import (
	"bytes"
	"math"
	"slices"
)

// Every move costs a gap and a login. So loads are made exact only after a node has joined or was uncordoned, and
// after they have drifted beyond a tolerance. The load that trials shift is never evened out.
const (
	// A node may be off its share by tolerancePercent of it, or by toleranceResources of average weight.
	tolerancePercent   = 10
	toleranceResources = 2
	// exactFor is how long exact loads are pursued after the last reason or move. With weights, they may be impossible.
	exactFor = 2 * cooldown
)

// wantExact starts to make the loads exact, as they are now: earlier trials count no longer.
func (v *view) wantExact(now Instant) {
	v.calm.exactUntil = now.Add(exactFor)
	for _, p := range v.members {
		p.lent = 0
	}
}

// isTrial reports whether a claim was handed off as a trial.
func isTrial(claim []byte) bool { return bytes.Contains(claim, []byte(`"cause":"`+CauseTrial+`"`)) }

// shareOf returns a node's share as it would be if no trial had happened.
func (v *view) shareOf(p *peer) share {
	lent := max(p.lent, -p.load)
	sh := share{peer: p, load: p.load + lent, room: p.Room(), lent: lent}
	if sh.room != math.MaxInt64 {
		sh.room = max(0, sh.room+lent)
	}
	sh.home = sh.load - int64(p.guests) + int64(v.away[p.mark])
	return sh
}

// wantsEvening reports whether moves are to bring the shares to their quotas, and updates calm.exactUntil. even says
// that the shares are as near to their quotas as they need to get.
func (v *view) wantsEvening(shares []share, even bool, now Instant) bool {
	switch {
	case even && v.band(now) != bandChurn:
		v.calm.exactUntil = 0
	case even:
	case !withinTolerance(shares), len(v.calm.moving) > 0 && now < v.calm.exactUntil:
		v.calm.exactUntil = now.Add(exactFor)
	}
	return !even && now < v.calm.exactUntil
}

// withinTolerance reports whether every node is near its quota, with or without the load that trials have shifted. New
// resources go by the real loads, so they undo that shift over time.
func withinTolerance(shares []share) bool {
	var load, held int64
	for _, sh := range shares {
		load, held = load+sh.load, held+int64(sh.peer.held.n)
	}
	least := toleranceResources * load / max(1, held)
	return !slices.ContainsFunc(shares, func(sh share) bool {
		off := sh.load - sh.quota
		over, under := min(off, off-sh.lent), -max(off, off-sh.lent)
		return max(over, under) > max(least, sh.quota*tolerancePercent/100)
	})
}
