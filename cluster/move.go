package cluster

import (
	"slices"
	"time"
)

const (
	// maxMoving is how many resources a node has between two holders at once.
	maxMoving = 256
	// writesProven is how long after a guarded write got through a runner may be stopped for a move. A node that can't
	// write would stop it for nothing.
	writesProven = 3 * time.Second
	// evenFor is for how long a move that is to even out the load may wait: what it was decided from is old then.
	evenFor = 10 * time.Second
)

// move is one hand-off by this node, from the decision until the view shows it done or nothing came of it. While its
// hold names another move, or none, nothing comes of it.
type move struct {
	hold    *hold
	to      *peer
	cause   string // one of the Cause constants
	decided Instant
	begun   bool  // the runner is to stop, and then the claim goes
	landed  int64 // revision of the claim at the next holder; 0: it isn't there yet
}

// moves are all of a term.
type moves struct {
	waiting  map[*peer][]*move // to begin, by target
	begun    []*move           // they take up their targets' credit until the view counts them there
	emptying bool              // everything is to go to others
	again    Instant           // when it is next asked where to
}

// rebalance asks the plan what this node should give away.
func (l *Loop) rebalance(now Instant) {
	if l.leaving || !l.planned {
		return
	}
	decided := l.moves.underWay()
	for _, queue := range l.moves.waiting {
		decided += len(queue)
	}
	moves := l.view.balance(now, decided, func(s *slot) bool {
		h := l.holds[s.key]
		return h != nil && !h.busy && h.move == nil && h.specRev != 0
	})
	for _, m := range moves {
		l.decideMove(move{hold: l.holds[m.slot.key], to: m.to, cause: m.cause, decided: now})
	}
	if len(moves) > 0 {
		l.tell(Event{Type: Balanced, Count: len(moves)})
	}
}

// decideMove has a resource moved as soon as there is room for it.
func (l *Loop) decideMove(m move) {
	m.hold.move = &m
	l.moves.waiting[m.to] = append(l.moves.waiting[m.to], &m)
}

// beginMoves begins no more moves at once than can be under way and than their targets have credit for: a resource
// waits with its runner going, not without one. What can begin is at the front of its queue, so a turn doesn't look at
// the rest.
func (l *Loop) beginMoves(now Instant) {
	m := &l.moves
	m.begun = slices.DeleteFunc(m.begun, func(b *move) bool {
		return b.landed == 0 && b.hold.move != b || b.landed != 0 && b.landed <= l.view.rev
	})
	if emptying := l.emptying(); emptying != m.emptying || emptying && now >= m.again {
		m.emptying, m.again = emptying, now.Add(tick)
		l.decideAnew(now)
	}
	if len(m.waiting) == 0 {
		return
	}
	if now.Sub(l.lastWrite) > writesProven {
		l.probe()
		return
	}
	free := maxMoving - m.underWay()
	for to, queue := range m.waiting {
		credit := l.view.credit(to) - m.on(to)
		for len(queue) > 0 {
			next, h := queue[0], queue[0].hold
			void := h.move != next || h.busy || !to.accepts() || !m.emptying && now.Sub(next.decided) > evenFor
			if !void && (free <= 0 || credit <= 0) {
				break
			}
			queue = queue[1:]
			switch {
			case !void:
				next.begun = true
				m.begun = append(m.begun, next)
				free, credit = free-1, credit-1
				l.markDirty(h)
			case h.move == next:
				h.move = nil
			}
		}
		if m.waiting[to] = queue; len(queue) == 0 {
			delete(m.waiting, to)
		}
	}
}

// underWay counts the resources between two holders.
func (m *moves) underWay() (n int) {
	for _, b := range m.begun {
		if b.landed == 0 {
			n++
		}
	}
	return n
}

// on counts the moves that take up a node's credit.
func (m *moves) on(to *peer) (n int) {
	for _, b := range m.begun {
		if b.to == to {
			n++
		}
	}
	return n
}

// decideAnew has all that can go elsewhere go to its target while this node is emptied, and takes back what has not
// begun once it isn't any more. What has no runner is looked at again: to whom it is to go, and whether at all, changes
// without a word about the resource itself.
func (l *Loop) decideAnew(now Instant) {
	cause := CauseDrain
	if l.leaving {
		cause = CauseLeaving
	}
	for _, h := range l.holds {
		if h.run == nil {
			l.markDirty(h)
		}
		to := h.slot.target
		switch {
		case h.moving():
		case !l.moves.emptying || to == nil || to.id == l.cfg.Self.ID:
			h.move = nil
		case h.move == nil || h.move.to != to || h.move.cause != cause:
			l.decideMove(move{hold: h, to: to, cause: cause, decided: now})
		}
	}
}

// waitsForMove tells whether a resource is to be handed off, as all that this node holds, and can be soon. While its
// target takes nothing it would wait for long, and without a runner.
func (l *Loop) waitsForMove(h *hold) bool {
	to := h.slot.target
	return to != nil && l.emptying() && l.view.credit(to) > 0
}

// probe makes a write that harms nothing, to see whether writes get through.
func (l *Loop) probe() {
	if l.probing || l.cfg.Clock() < l.askPause {
		return
	}
	l.probing = true
	self := l.cfg.Self.ID
	l.post(request{
		op: Op{
			If:   []Guard{{NodePath(self), l.view.peer(self).rev}},
			Path: StatePath(Key{"node", self}, "probe"), Value: claimText(ClaimValue{Node: l.cfg.Self.ID}), Lease: l.term.id.Lease(0),
		},
		then: func(Result, Answer, error) {
			l.probing = false
			l.pauseAsking()
		},
	})
}
