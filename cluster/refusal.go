package cluster

import (
	"errors"
	"slices"
)

// Nodes can disagree on whether a spec is valid, as during the rollout of a stricter or a more lenient Check. So a node
// that can't run a resource because it refuses the spec passes it on. The status record lists the nodes that have
// refused, and each is asked once: a spec that all refuse returns to the first, and stays until another process joins.
// It returns because the plan has put it there. Rebalancing doesn't undo such moves, so the loads would stay uneven.
//
// A resource that runs under its last valid spec stays where it is. Otherwise each mistyped edit would restart it on
// every node.

// isRefusedHere reports whether h doesn't run because this node's Check has refused every spec that it has.
func (l *Loop) isRefusedHere(h *hold) bool {
	return h.run == nil && h.refused.state == stateInvalid && h.isBlocked() && (h.spec != nil || h.lastGoodRead) &&
		!errors.Is(h.refused.err, errCheckOverdue) && !l.awaitsCheck(h.key)
}

// passOnRefused takes the next step for a hold whose spec this node refuses: it records who has refused, and then
// queues a move to a node that has not, or else back to the first.
func (l *Loop) passOnRefused(h *hold, now Instant) {
	switch {
	case !l.isRefusedHere(h) || h.stored.writing || h.requestPending || h.move != nil || now < h.nextRequestAt:
		return
	case l.leaving || !l.planned || l.view.peer(l.cfg.Self.ID) == nil || l.isEvacuating() || l.releaseReason(h) != nil:
		return
	}
	refusers := l.view.listRefusers(h.slot, h.initialClaim.Cause == CauseTrial)
	to := l.view.findUntriedNode(h.slot, refusers, h.initialClaim.From)
	if to == nil && len(refusers) == 1 {
		return
	}
	if first := refusers[0]; to == nil && first.id != l.cfg.Self.ID && l.view.isEligible(h.slot, first) {
		to = first
	}
	t := h.mutableRetry()
	t.tried, t.refusedBy = nil, nil
	for _, p := range refusers {
		t.tried, t.refusedBy = append(t.tried, p.id), append(t.refusedBy, p.Term)
	}
	switch stored := h.stored.status; {
	case stored == nil || stored.SpecRev != h.refused.rev || !slices.Equal(stored.refusedBy, t.refusedBy):
		l.recordOutcome(h, now)
	case to != nil:
		l.queueMove(move{hold: h, to: to, cause: CauseTrial, decidedAt: now})
	}
}

// excludeRefusers records that the nodes with the given terms have refused the spec of s. A name would not do, because
// a node may have restarted with another version since.
func (v *view) excludeRefusers(s *slot, terms []TermID) {
	for _, term := range terms {
		if p := v.terms[term]; p != nil {
			v.balance.excluded[s] = append(v.balance.excluded[s], p)
		}
	}
}

// listRefusers returns the present nodes that can't run s, including this one. The first is the node that has got s in
// another way than by being passed it.
func (v *view) listRefusers(s *slot, wasPassedHere bool) []*peer {
	me := v.peer(v.self)
	refusers := slices.DeleteFunc(slices.Clone(v.balance.excluded[s]), func(p *peer) bool { return !p.isPresent() || p == me && !wasPassedHere })
	switch {
	case !wasPassedHere:
		return slices.Insert(refusers, 0, me)
	case !slices.Contains(refusers, me):
		return append(refusers, me)
	}
	return refusers
}

// findUntriedNode returns a node that is eligible for s and not in tried, or nil. It prefers sender, which has probably
// run s, and otherwise spreads the resources by rendezvous hash.
func (v *view) findUntriedNode(s *slot, tried []*peer, sender string) (best *peer) {
	if s.class == nil {
		return nil
	}
	for _, p := range s.class.candidates {
		switch {
		case slices.Contains(tried, p) || !v.isEligible(s, p):
		case p.id == sender:
			return p
		case best == nil || rendezvous(s, p) > rendezvous(s, best):
			best = p
		}
	}
	return best
}
