package cluster

import (
	"bytes"
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/drm-cluster/drm/internal/base/crashloop"
	"github.com/drm-cluster/drm/internal/base/stall"
)

// Rebalancing only evens out the load. It therefore waits until nothing more urgent is left, and makes as few moves as
// possible.
const (
	// quietPeriod is how long the membership must be unchanged before rebalancing starts.
	quietPeriod = 2 * time.Second
	// maxInFlight limits a node's queued and running rebalancing moves.
	maxInFlight = 256
	// moveCooldown is how long a resource that was moved is exempt from further rebalancing.
	moveCooldown = 30 * time.Second
	// balanceRetryDelay is how long a node waits after it has found no resource to move.
	balanceRetryDelay = 100 * time.Millisecond
	// brakeDuration is the longest that rebalancing is suspended after more than half of the nodes were lost within a
	// TTL, since they may return shortly. Failover is not delayed, within the capacity of the remaining nodes.
	brakeDuration = 30 * time.Second

	bandExact  = 0 // percent by which a node's load may differ from its share and still count as even
	bandUneven = 2 // the same when resources differ in weight, so that not every sum is reachable
	bandChurn  = 5 // the same while resources are created and removed, which changes the loads anyway
)

// balanceState is the view's state for avoiding unnecessary moves.
type balanceState struct {
	membersChangedAt Instant // when a node last joined, left or changed what it may hold
	churnedAt        Instant // when a resource last became active or inactive
	brakeUntil       Instant // rebalancing is suspended until this time
	nodesBefore      int     // number of nodes before the loss that set brakeUntil
	nextScanAt       Instant // no search for resources to move before this time
	exactUntil       Instant // until this time, even a small imbalance is corrected
	nodeLosses       []Instant
	crashes          crashloop.Counter
	order            []*slot           // what inMovingOrder has left of the current rebalancing's order; nil: it sorts anew
	moving           map[*slot]*peer   // targets of this node's moves that the watch has not confirmed yet
	movedAt          map[*slot]Instant // resources that another node moved here, and when
	excluded         map[*slot][]*peer // for resources held here, the nodes that can't run them
}

// transfer is a resource that this node should hand off, and its target.
type transfer struct {
	slot  *slot
	to    *peer
	cause string
}

// flow is an amount of weight that this node should hand off to another node.
type flow struct {
	to     *peer
	class  *class // nil: any class
	weight int64
	cause  string
}

// quietAt returns when the membership will have been unchanged for quietPeriod.
func (s *balanceState) quietAt() Instant { return s.membersChangedAt.Add(quietPeriod) }

// recordNodeLoss records that p disappeared without leaving; nodes is the node count including p. It suspends
// rebalancing if more than half of the nodes were lost within a TTL.
func (s *balanceState) recordNodeLoss(now Instant, nodes int, p *peer) {
	within := now.Add(-time.Duration(p.TTL))
	s.nodeLosses = append(slices.DeleteFunc(s.nodeLosses, func(t Instant) bool { return t < within }), now)
	before := nodes - 1 + len(s.nodeLosses)
	if 2*len(s.nodeLosses) > before {
		s.brakeUntil, s.nodesBefore = now.Add(brakeDuration), max(s.nodesBefore, before)
	}
}

// planMoves returns the hand-offs that this node should start now to even out the load. inflight is the number of its
// unfinished moves. canMove reports whether a resource held here is movable and not already moving. Only overloaded
// nodes act, but all nodes with the same view would compute the same moves.
func (v *view) planMoves(now Instant, inflight int, canMove func(*slot) bool) (moves []transfer) {
	v.updateCrashLoops(now)
	me := v.nodes[v.self]
	if me == nil || !me.acceptsWork() || inflight > maxInFlight/2 || !v.canBalance(now) {
		return nil
	}
	idle := func(s *slot) bool {
		_, ahead := v.leaseByWatch[s] // a response has arrived that the watch has not confirmed yet
		return !ahead && canMove(s)
	}
	for s := range v.balance.moving {
		if idle(s) {
			delete(v.balance.moving, s) // the move failed or was abandoned
		}
	}
	flows := v.balanceFlows(me, now)
	if len(flows) == 0 {
		v.balance.order = nil
	}
	if now < v.balance.nextScanAt || !slices.ContainsFunc(flows, func(f flow) bool { return v.credit(f.to) > 0 }) {
		return nil
	}
	moves = v.pickMoves(me, flows, maxInFlight-inflight, now, v.credit, idle)
	if len(moves) == 0 {
		v.balance.nextScanAt = max(v.balance.nextScanAt, now.Add(balanceRetryDelay))
	}
	return moves
}

// canBalance reports whether rebalancing may run: the membership is stable, all nodes share a planner version, and
// nearly all resources are held.
func (v *view) canBalance(now Instant) bool { return v.whyNoMoves(now) == "" }

// whyNoMoves returns a human-readable reason why rebalancing must wait, or "" if it may run.
func (v *view) whyNoMoves(now Instant) string {
	c := &v.balance
	if now >= c.brakeUntil || len(v.nodes) >= c.nodesBefore {
		c.brakeUntil, c.nodesBefore = 0, 0
	}
	waiting := 0
	for _, p := range v.members {
		waiting += p.targets
	}
	switch {
	case !v.allPlanAlike():
		return "some nodes don't support this version of the planner: upgrade them"
	case c.brakeUntil != 0:
		return "more than half of the nodes were just lost, and may return shortly"
	case waiting*100 > v.resources:
		return "more than 1 % of the resources are waiting for a holder or for a hand-off"
	case !v.listing.done || v.targetsStale || now < c.quietAt():
		return "a node has just joined, left or changed"
	}
	return ""
}

// balanceFlows returns how much weight me should hand off to each other node. This node's unfinished moves count as
// completed.
func (v *view) balanceFlows(me *peer, now Instant) []flow {
	var shares []share
	for _, p := range v.members {
		if p.acceptsWork() {
			shares = append(shares, v.shareOf(p))
		}
	}
	for s, to := range v.balance.moving {
		for i := range shares {
			sh, weight := &shares[i], int64(s.weight)
			switch {
			case sh.peer == me:
				sh.load -= weight
				if s.origin == 0 {
					sh.home -= weight
				}
			case sh.peer == to:
				sh.load += weight
				if !s.cameFrom(to) {
					sh.home += weight
				}
			case s.cameFrom(sh.peer):
				sh.home -= weight // the resource is not returning to its origin
			}
		}
	}
	var placing, balancing []flow
	var even bool
	if v.sameCandidates(len(shares)) {
		divideLoad(shares)
		balancing, even = matchSurplus(shares, me), v.withinBand(shares, now)
	} else {
		placing, balancing = v.balanceInPairs(shares, me, now)
		even = !slices.ContainsFunc(shares, func(sh share) bool { return sh.load != sh.quota })
	}
	if !v.shouldBalance(shares, even, now) || me.NoBalance {
		return placing
	}
	return append(placing, balancing...)
}

// sameCandidates reports whether every class that has preferred nodes has all n of them, so that the nodes are
// interchangeable.
func (v *view) sameCandidates(n int) bool {
	for _, c := range v.classes {
		if len(c.preferred) != n && len(c.preferred) != 0 {
			return false
		}
	}
	return true
}

// withinBand reports whether every node's load is within bandPercent of its quota.
func (v *view) withinBand(shares []share, now Instant) bool {
	for _, sh := range shares {
		if off := sh.load - sh.quota; max(off, -off)*100 > v.bandPercent(now)*sh.quota {
			return false
		}
	}
	return true
}

// bandPercent returns by how many percent a load may differ from its quota and still count as even.
func (v *view) bandPercent(now Instant) int64 {
	switch {
	case now.Sub(v.balance.churnedAt) < quietPeriod:
		return bandChurn
	case len(v.weights) > 1:
		return bandUneven
	}
	return bandExact
}

// matchSurplus returns the flows from me to the nodes below their quota. It lays all surpluses end to end, lays all
// deficits alongside, and matches the overlapping intervals (the north-west corner rule). No resource moves twice, and
// all nodes compute the same flows.
func matchSurplus(shares []share, me *peer) []flow {
	var start, end int64 // interval of this node's surplus
	for _, sh := range shares {
		if sh.peer == me {
			end = start + max(0, sh.load-sh.quota)
			break
		}
		start += max(0, sh.load-sh.quota)
	}
	var flows []flow
	var from int64 // start of the interval of sh's deficit
	for _, sh := range shares {
		to := from + max(0, sh.quota-sh.load)
		if overlap := min(end, to) - max(start, from); overlap > 0 {
			flows = append(flows, flow{to: sh.peer, weight: overlap, cause: CauseBalance})
		}
		from = to
	}
	return flows
}

// balanceInPairs returns the flows from me when nodes are not interchangeable. It first moves misplaced resources
// (placing). Then the most loaded node repeatedly gives to the least loaded one that can accept some of its resources
// (balancing), until no move would narrow a difference. Routes through a third node would double the moves for little
// gain.
//
// On return, each share's load is the load after placing, and its quota is the load after balancing.
func (v *view) balanceInPairs(shares []share, me *peer, now Instant) (placing, balancing []flow) {
	held := make(map[*peer]map[*class]int64, len(shares))
	for _, sh := range shares {
		held[sh.peer] = map[*class]int64{}
		maps.Copy(held[sh.peer], sh.peer.byClass)
	}
	placing = placementFlows(shares, held, me)
	for i := range shares {
		shares[i].quota = shares[i].load
	}
	members, gains := slices.Clone(shares), map[*class]map[*peer]int64{}
	for {
		slices.SortFunc(shares, func(a, b share) int {
			return cmp.Or(cmp.Compare(b.quota*a.peer.Weight, a.quota*b.peer.Weight), cmp.Compare(a.peer.id, b.peer.id))
		})
		from, to, c, w := widestGap(shares, held, v.bandPercent(now))
		switch {
		case w == 0 && len(v.weights) == 1 && v.weights[1] > 0:
			return placing, matchGains(members, gains, me)
		case w == 0: // a node's net gain may be less than any of its resources weighs
			return placing, balancing
		case shares[from].peer == me:
			balancing = append(balancing, flow{to: shares[to].peer, class: c, weight: w, cause: CauseBalance})
		}
		shares[from].quota -= w
		shares[to].quota += w
		held[shares[from].peer][c] -= w
		held[shares[to].peer][c] += w
		if gains[c] == nil {
			gains[c] = map[*peer]int64{}
		}
		gains[c][shares[from].peer] -= w
		gains[c][shares[to].peer] += w
	}
}

// matchGains returns the flows from me that give each of members its net gain of each class. That moves less than the
// steps that have led to the gains: those may give and then refill, and nodes with other views choose other pairs.
func matchGains(members []share, gains map[*class]map[*peer]int64, me *peer) (flows []flow) {
	for _, c := range slices.SortedFunc(maps.Keys(gains), func(a, b *class) int { return cmp.Compare(a.name, b.name) }) {
		for i, sh := range members {
			members[i].quota = sh.load + gains[c][sh.peer]
		}
		for _, f := range matchSurplus(members, me) {
			if f.class = c; c.mayEvenOut(me, f.to) {
				flows = append(flows, f)
			}
		}
	}
	return flows
}

// widestGap returns the indexes of the two nodes with the largest load difference that a move would narrow, and the
// class and weight to move. w is 0 if there is no such pair. shares must be sorted by weighted quota, descending.
func widestGap(shares []share, held map[*peer]map[*class]int64, band int64) (from, to int, c *class, w int64) {
	for i := range shares {
		for j := len(shares) - 1; j > i; j-- {
			a, b := &shares[i], &shares[j]
			gap := a.quota*b.peer.Weight - b.quota*a.peer.Weight
			half := min(gap/(a.peer.Weight+b.peer.Weight), b.room-b.quota)
			if half <= 0 || gap*100 <= band*a.quota*b.peer.Weight {
				break
			}
			var best *class
			for c, w := range held[a.peer] {
				if w > 0 && c != nil && c.mayEvenOut(a.peer, b.peer) && (best == nil || c.name < best.name) {
					best = c
				}
			}
			if best != nil {
				return i, j, best, min(half, held[a.peer][best])
			}
		}
	}
	return 0, 0, nil, 0
}

// placementFlows returns the flows from me that move misplaced resources to their preferred nodes, as far as those have
// capacity. It applies the flows of all nodes to shares and held. A resource is misplaced if a preferred node was full
// or absent when it was claimed, or if its spec has changed.
func placementFlows(shares []share, held map[*peer]map[*class]int64, me *peer) (flows []flow) {
	for i := range shares { // in order of id
		from := &shares[i]
		for _, c := range misplacedClasses(from.peer) {
			w := held[from.peer][c]
			best := slices.DeleteFunc(slices.Clone(shares), func(sh share) bool { return !c.prefersNode(sh.peer) })
			if !from.peer.canRun(c) { // required labels outrank the wait for a node in a crash loop
				for j := range best {
					best[j].room = best[j].findCapacity()
				}
			}
			fillQuotas(best, w)
			for _, sh := range best {
				if sh.quota == 0 {
					continue
				}
				to := slices.IndexFunc(shares, func(other share) bool { return other.peer == sh.peer })
				shares[to].load += sh.quota
				from.load -= sh.quota
				held[from.peer][c] -= sh.quota
				held[sh.peer][c] += sh.quota
				if from.peer == me {
					flows = append(flows, flow{to: sh.peer, class: c, weight: sh.quota, cause: CausePlace})
				}
			}
		}
	}
	return flows
}

// misplacedClasses returns, sorted by name, the classes that p holds although they prefer other nodes.
func misplacedClasses(p *peer) (classes []*class) {
	for c := range p.byClass {
		if c != nil && len(c.preferred) > 0 && !c.prefersNode(p) {
			classes = append(classes, c)
		}
	}
	slices.SortFunc(classes, func(a, b *class) int { return cmp.Compare(a.name, b.name) })
	return classes
}

// mayEvenOut reports whether rebalancing may move resources of c between the two nodes. It never moves them from a
// preferred node to one that is not preferred.
func (c *class) mayEvenOut(from, to *peer) bool {
	return c.prefersNode(to) || to.canRun(c) && !c.prefersNode(from)
}

// moveReasons maps the cause of a rebalancing move to a human-readable phrase.
var moveReasons = map[string]string{
	CauseBalance: "evens out the load",
	CauseReturn:  "returns to the node that held it before a restart or drain",
	CausePlace:   "requires or prefers that node's labels",
}

// pickMoves selects up to limit resources for the flows, within each target's credit, and records them in
// balance.moving. It considers resources in the order of inMovingOrder.
func (v *view) pickMoves(me *peer, flows []flow, limit int, now Instant, creditOf func(*peer) int, canMove func(*slot) bool) []transfer {
	for s, at := range v.balance.movedAt {
		if now.Sub(at) >= moveCooldown || s.holder != me {
			delete(v.balance.movedAt, s)
		}
	}
	for s := range v.balance.excluded {
		if s.holder != nil && s.holder != me {
			delete(v.balance.excluded, s)
		}
	}
	credit := map[*peer]int{}
	for _, f := range flows {
		credit[f.to] = creditOf(f.to)
	}
	for _, to := range v.balance.moving {
		credit[to]--
	}
	var moves []transfer
	for s := range v.inMovingOrder(me, flows, now) {
		if len(moves) == limit || !slices.ContainsFunc(flows, func(f flow) bool { return f.weight > 0 && credit[f.to] > 0 }) {
			break
		}
		_, cooling := v.balance.movedAt[s]
		if _, moving := v.balance.moving[s]; moving || !s.isActive() {
			continue
		}
		f := flowFor(s, flows, credit, cooling, v.balance.excluded[s])
		if f == nil || !canMove(s) { // canMove comes last, because it may ask the run
			continue
		}
		f.weight -= int64(s.weight)
		credit[f.to]--
		v.balance.moving[s] = f.to
		cause := f.cause
		if s.cameFrom(f.to) {
			cause = CauseReturn
		}
		moves = append(moves, transfer{s, f.to, cause})
	}
	return moves
}

// excludeNodes records that the named nodes can't run s, so that rebalancing doesn't move it there. A node that
// restarts, for example with other flags, is a new peer and is no longer excluded.
func (v *view) excludeNodes(s *slot, nodes []string) {
	for _, id := range nodes {
		if p := v.nodes[id]; p != nil {
			v.balance.excluded[s] = append(v.balance.excluded[s], p)
		}
	}
}

// flowFor returns the flow that s should join, or nil if s stays. A flow to the resource's origin has priority and
// ignores the cooldown. Flows to excluded nodes are skipped.
func flowFor(s *slot, flows []flow, credit map[*peer]int, cooling bool, excluded []*peer) (chosen *flow) {
	for i := range flows {
		f := &flows[i]
		switch {
		case int64(s.weight) > f.weight || f.class != nil && f.class != s.class || !f.to.canRun(s.class):
		case credit[f.to] <= 0 || slices.Contains(excluded, f.to):
		case s.cameFrom(f.to):
			return f
		case chosen == nil && !cooling:
			chosen = f
		}
	}
	return chosen
}

// credit returns how many claims this node may have in flight to p's current intake lease. That is an equal share,
// among all other nodes, of the lease's remaining quota. A share below one is rounded up so that hand-offs can proceed,
// which exceeds the quota by at most the number of nodes. The credit is 0 while p's intake lease is known to be gone,
// because each attempt would stop a runner needlessly.
func (v *view) credit(p *peer) int {
	left := p.Intake.Quota - p.onIntake
	if left <= 0 || p.intakeGoneRev == p.rev {
		return 0
	}
	return max(1, left/max(1, len(v.members)-1))
}

// Moves chosen for rebalancing, a trial or an evacuation are queued, and start when their target has credit.

const (
	// maxMoving limits how many of a node's resources are between two holders at the same time.
	maxMoving = 256
	// writeProofTTL is how recently a write must have succeeded for a runner to be stopped for a move. A node that
	// can't write would stop it needlessly.
	writeProofTTL = 3 * time.Second
	// moveDecisionTTL is how long a move may stay queued, except in an evacuation. After that the decision is out of
	// date.
	moveDecisionTTL = 10 * time.Second
)

// move is one hand-off by this node, from the decision until the view shows it completed. It is cancelled once
// hold.move no longer points to it.
type move struct {
	hold      *hold
	to        *peer
	cause     string // one of the Cause constants
	decidedAt Instant
	begun     bool  // the runner is being stopped, after which the claim is handed off
	landedRev int64 // revision of the claim at the target; 0: not handed off yet
}

// moveQueue holds the moves of one term.
type moveQueue struct {
	waiting        map[*peer][]*move // moves that have not begun, by target
	begun          []*move           // these use their target's credit until the view counts them there
	evacuating     bool              // the node is handing off all of its resources
	nextRetargetAt Instant           // when an evacuation next calls retargetMoves
}

// rebalance queues the moves that planMoves returns.
func (l *Loop) rebalance(now Instant) {
	if l.leaving || !l.planned {
		return
	}
	decided := l.moves.countInFlight()
	for _, queue := range l.moves.waiting {
		decided += len(queue)
	}
	moves := l.view.planMoves(now, decided, func(s *slot) bool {
		h := l.holds[s.key]
		if h == nil || h.requestPending || h.move != nil || h.specRev == 0 {
			return false
		}
		_, abandoned := l.view.balance.moving[s] // planMoves then asks only in order to forget the move
		return abandoned || l.mayRebalance(h, now)
	})
	for _, m := range moves {
		l.queueMove(move{hold: l.holds[m.slot.key], to: m.to, cause: m.cause, decidedAt: now})
	}
	if len(moves) > 0 {
		l.emit(Event{Type: Balanced, Count: len(moves)})
	}
}

// mayRebalance reports whether rebalancing may choose h. While a run refuses, exact loads remain the goal, so that a
// node that joins during a sink's outage gets its share afterwards.
func (l *Loop) mayRebalance(h *hold, now Instant) bool {
	// an ailing node keeps its healthy resources, and those that a trial would not move
	eligible := !h.isStuck() && (l.health.stage == 0 || h.condition().Err != nil && !h.findStall().Pinned)
	if !eligible || l.judgeMove(h) != stall.Stay {
		return eligible
	}
	if b := &l.view.balance; now < b.exactUntil {
		b.exactUntil = now.Add(exactBalancePeriod)
	}
	return false
}

// mustLeave reports whether an operator wants h off this node: by a drain, a shutdown, a removal, a pause, or required
// labels that this node lacks.
func (l *Loop) mustLeave(h *hold) bool {
	me, c := l.view.peer(l.cfg.Self.ID), h.slot.class
	return l.leaving || me == nil || me.draining || l.releaseReason(h) != nil || c != nil && me.countLabels(c.requires) < len(c.requires)
}

// mustStop reports whether the run of h has to end by an operator's decision, which may also be a restart or an edit.
func (l *Loop) mustStop(h *hold) bool { return l.mustLeave(h) || h.specChanged || h.run.restart }

// judgeMove returns whether h may move now. It asks the run only if the move is optional.
func (l *Loop) judgeMove(h *hold) stall.MoveVerdict {
	switch {
	case l.keepsBuffer(h):
		return stall.Stay
	case h.run == nil || l.mustStop(h) || h.cannotRunHere():
		return stall.Move
	}
	return h.run.hooks.JudgeMove()
}

// prepareMove reports whether the run of h may be stopped for its move, which may have been queued before its sink
// failed.
func (l *Loop) prepareMove(h *hold) bool {
	verdict := l.judgeMove(h)
	if verdict == stall.MoveWhenEmpty {
		h.run.hooks.SetStop(stall.Stop{IsOptional: true})
	}
	return verdict != stall.Stay
}

// queueMove queues m until beginMoves can start it.
func (l *Loop) queueMove(m move) {
	m.hold.move = &m
	l.moves.waiting[m.to] = append(l.moves.waiting[m.to], &m)
}

// beginMoves starts queued moves, up to maxMoving and each target's credit, and drops obsolete ones. A queued resource
// keeps running, so waiting causes no downtime. Only the front of each queue is examined.
func (l *Loop) beginMoves(now Instant) {
	m := &l.moves
	m.begun = slices.DeleteFunc(m.begun, func(b *move) bool { // feeds that deliver their buffers hold up no other move
		return b.landedRev == 0 && (b.hold.move != b || l.isFlushing(b.hold, now)) || b.landedRev != 0 && b.landedRev <= l.view.rev
	})
	if evacuating := l.isEvacuating(); evacuating != m.evacuating || evacuating && now >= m.nextRetargetAt {
		m.evacuating, m.nextRetargetAt = evacuating, now.Add(tickInterval)
		l.retargetMoves(now)
	}
	if len(m.waiting) == 0 {
		return
	}
	if now.Sub(l.lastWriteAt) > writeProofTTL {
		l.probeWrites()
		return
	}
	free := maxMoving - m.countInFlight()
	for to, queue := range m.waiting {
		credit := l.view.credit(to) - m.countTo(to)
		for len(queue) > 0 {
			next, h := queue[0], queue[0].hold
			obsolete := h.move != next || h.requestPending || !to.acceptsWork() || !m.evacuating && now.Sub(next.decidedAt) > moveDecisionTTL
			if !obsolete && (free <= 0 || credit <= 0) {
				break
			}
			queue = queue[1:]
			switch {
			case !obsolete:
				next.begun = true
				m.begun = append(m.begun, next)
				free, credit = free-1, credit-1
				l.markDirty(h)
			case h.move == next:
				h.move = nil
			}
		}
		m.waiting[to] = queue
		if len(queue) == 0 {
			delete(m.waiting, to)
		}
	}
}

// countInFlight counts the moves that have begun and not landed.
func (m *moveQueue) countInFlight() (n int) {
	for _, b := range m.begun {
		if b.landedRev == 0 {
			n++
		}
	}
	return n
}

// countTo counts the moves that use credit of the given node.
func (m *moveQueue) countTo(to *peer) (n int) {
	for _, b := range m.begun {
		if b.to == to {
			n++
		}
	}
	return n
}

// retargetMoves queues a move to its target for every hold while this node is evacuating, and cancels the moves that
// have not begun once it no longer is. Holds without a runner are marked dirty, because their target can change without
// any record about the resource itself.
func (l *Loop) retargetMoves(now Instant) {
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
		case h.isMoving():
		case !l.moves.evacuating || to == nil || to.id == l.cfg.Self.ID:
			h.move = nil
		case h.move == nil || h.move.to != to || h.move.cause != cause:
			l.queueMove(move{hold: h, to: to, cause: cause, decidedAt: now})
		}
	}
}

// waitsForMove reports whether h will be handed off soon as part of an evacuation, so that starting it is pointless. It
// returns false while the target has no credit, because the resource would be down for long.
func (l *Loop) waitsForMove(h *hold) bool {
	to := h.slot.target
	return to != nil && l.isEvacuating() && l.view.credit(to) > 0
}

// probeWrites makes a harmless write to find out whether the store accepts writes.
func (l *Loop) probeWrites() {
	if l.probing || l.cfg.Clock() < l.requestRetryAt {
		return
	}
	l.probing = true
	self := l.cfg.Self.ID
	l.enqueue(request{
		op: Op{
			If:   []Guard{{NodePath(self), l.view.peer(self).rev}},
			Path: StatePath(Key{"node", self}, "probe"), Value: encodeClaim(ClaimValue{Node: l.cfg.Self.ID}), Lease: l.nodeLease().id,
		},
		then: func(Result, Answer, error) {
			l.probing = false
			l.backOffRequests()
		},
	})
}

// Every move costs downtime and a reconnect. So loads are made exact only after a node has joined or was uncordoned, or
// after they have drifted beyond a tolerance. The load that trials shift is never evened out.
const (
	// A node may be off its share by tolerancePercent of it, or by toleranceResources of average weight.
	tolerancePercent   = 10
	toleranceResources = 2
	// exactBalancePeriod is how long exact loads are pursued after the last trigger or move. With weights, they may be
	// impossible.
	exactBalancePeriod = 2 * moveCooldown
)

// startExactBalance starts a period in which even a small imbalance is corrected. It forgets the load shifted by
// earlier trials.
func (v *view) startExactBalance(now Instant) {
	v.balance.exactUntil = now.Add(exactBalancePeriod)
	for _, p := range v.members {
		p.lent = 0
	}
}

// isTrial reports whether a claim was handed off as a trial.
func isTrial(claim []byte) bool { return bytes.Contains(claim, []byte(`"cause":"`+CauseTrial+`"`)) }

// shareOf returns a node's share as it would be if no trial had happened. A node in a crash loop counts as full.
func (v *view) shareOf(p *peer) share {
	lent := max(p.lent, -p.load)
	sh := share{peer: p, load: p.load + lent, lent: lent}
	sh.room = sh.findCapacity()
	if p.crashLooping {
		sh.room = min(sh.room, sh.load)
	}
	sh.home = sh.load - int64(p.guests) + int64(v.claimsByOrigin[p.marker])
	return sh
}

// findCapacity returns the node's capacity as it would be if no trial had happened.
func (sh *share) findCapacity() int64 {
	if room := sh.peer.Room(); room != math.MaxInt64 {
		return max(0, room+sh.lent)
	}
	return math.MaxInt64
}

// shouldBalance reports whether moves should bring the shares to their quotas, and updates balance.exactUntil. even
// means that the shares are already close enough to their quotas. The shares count unfinished moves as completed, but
// those can still fail, so exact balancing continues until the watch has confirmed them.
func (v *view) shouldBalance(shares []share, even bool, now Instant) bool {
	switch {
	case even && len(v.balance.moving) == 0 && v.bandPercent(now) != bandChurn:
		v.balance.exactUntil = 0
	case even:
	case !withinTolerance(shares), len(v.balance.moving) > 0 && now < v.balance.exactUntil:
		v.balance.exactUntil = now.Add(exactBalancePeriod)
	}
	return !even && now < v.balance.exactUntil
}

// withinTolerance reports whether every node is near its quota, with or without the load that trials have shifted. New
// resources are placed by the real loads, so they undo that shift over time.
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
