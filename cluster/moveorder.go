package cluster

import (
	"cmp"
	"iter"
	"slices"
	"time"
)

// inMovingOrder yields the resources of me in the order in which they should be moved: first those that can return to
// their origin, and then all in the order of sortForMoving.
//
// Sorting 100,000 resources takes longer than moving a few hundred, so the order is kept until the rebalancing ends,
// the members change, or the caller has gone through all of it. nextScanAt limits the scans of all resources to a
// quarter of the time.
func (v *view) inMovingOrder(me *peer, flows []flow, now Instant) iter.Seq[*slot] {
	b := &v.balance
	return func(yield func(*slot) bool) {
		if len(flows) == 0 {
			return
		}
		if me.guests > 0 || b.order == nil {
			b.nextScanAt = now.Add(4 * planCost * time.Duration(me.held.n))
			for s := range me.held.all() {
				isAwaited := s.origin != 0 && slices.ContainsFunc(flows, func(f flow) bool { return s.cameFrom(f.to) })
				if isAwaited && !yield(s) {
					return
				}
			}
		}
		if b.order == nil {
			b.order = v.sortForMoving(me)
		}
		for i, s := range b.order {
			if s.holder == me && !yield(s) {
				// Drop those that have left, in time that doesn't depend on the length of the rest.
				kept := slices.DeleteFunc(b.order[:i], func(s *slot) bool { return s.holder != me })
				b.order = b.order[i-len(kept):]
				copy(b.order, kept)
				return
			}
		}
		b.order = nil
	}
}

// stratum is what resources have in common that rebalancing treats as interchangeable.
type stratum struct {
	kind    string
	class   *class
	weight  int16
	isGuest bool
}

// sortForMoving returns the resources of me, beginning with the guests, the resources that have an origin. Those settle
// after their second move, so a rolling restart moves no resource more than twice. Heavier resources come next, because
// fewer of them have to move.
//
// Among equals, every beginning of the order is a fair sample of the kinds, since an idle webhook relieves a node less
// than a websocket. Within a kind, the longest held goes first, so that recently moved resources stay. The i-th of n
// has the rank (i + offset) / n, with an offset between 0 and 1. For 4 webhooks and 2 websockets, with offsets of 0.5,
// the ranks are 1/8, 3/8, 5/8, 7/8 and 2/8, 6/8. The offset is a hash, so that a rare kind gets its share on average
// even if each node gives only one resource. It changes with the members, and is the same in every view.
func (v *view) sortForMoving(me *peer) []*slot {
	strata := map[stratum][]*slot{}
	for s := range me.held.all() {
		of := stratum{s.key.Kind, s.class, s.weight, s.origin != 0}
		strata[of] = append(strata[of], s)
	}
	type ranked struct {
		priority int
		rank     float64
		slot     *slot
	}
	all := make([]ranked, 0, me.held.n)
	for of, slots := range strata {
		slices.SortFunc(slots, longestHeldFirst)
		priority, hash := int(of.weight), uint64(0)
		if of.isGuest {
			priority += MaxWeight + 1
		}
		for _, p := range v.members {
			hash += rendezvous(slots[0], p)
		}
		for i, s := range slots {
			all = append(all, ranked{priority, (float64(i) + float64(hash)/(1<<64)) / float64(len(slots)), s})
		}
	}
	slices.SortFunc(all, func(a, b ranked) int { return cmp.Or(cmp.Compare(b.priority, a.priority), cmp.Compare(a.rank, b.rank)) })
	order := make([]*slot, len(all))
	for i, r := range all {
		order[i] = r.slot
	}
	return order
}

func longestHeldFirst(a, b *slot) int {
	if a.claimRev != b.claimRev {
		return cmp.Compare(a.claimRev, b.claimRev)
	}
	return a.key.Compare(b.key)
}
