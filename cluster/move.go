package cluster

import (
	"bytes"
	"cmp"
	"container/heap"
	"iter"
	"math"
	"slices"
	"time"
)

// Moves are for evenness alone, so they wait until nothing more urgent is left, and are as few as can be.
const (
	// quietPeriod is how long nodes must neither have come nor gone before anything moves.
	quietPeriod = 2 * time.Second
	// maxInFlight bounds a node's moves under way.
	maxInFlight = 256
	// moveCooldown is how long a resource that was moved stays where it is.
	moveCooldown = 30 * time.Second
	// balanceRetryDelay is how long a node that has found nothing to give away doesn't look again.
	balanceRetryDelay = 100 * time.Millisecond
	// brakeDuration is for how long nothing moves at most after more than half of the nodes have vanished at once: they may
	// all be back in a moment. What they held is claimed all the same, within the capacity of those left.
	brakeDuration = 30 * time.Second

	bandExact  = 0 // percent of a node's part by which it may be off before anything moves
	bandUneven = 2 // when resources differ in weight, and not every sum can be made
	bandChurn  = 5 // while resources come and go, which evens out or undoes itself
)

// balanceState is what a node remembers so that it moves no more than it must.
type balanceState struct {
	membersChangedAt Instant // when a node last came, went, or changed what it may be given
	churnedAt        Instant // when a resource last came or went
	brakeUntil       Instant // until when the brake is on
	nodesBefore      int     // nodes there were before they vanished
	nextScanAt       Instant // when to look again for what to give away
	exactUntil       Instant // until when even a small imbalance is evened out
	nodeLosses       []Instant
	moving           map[*slot]*peer   // own moves decided, of which no record has come yet
	movedAt          map[*slot]Instant // resources that another node moved here, and when
	excluded         map[*slot][]*peer // resources that came here since those nodes can't run them
}

// transfer is something that this node is to hand off.
type transfer struct {
	slot  *slot
	to    *peer
	cause string
}

// flow is how much weight this node is to give to another.
type flow struct {
	to     *peer
	class  *class // nil: of any
	weight int64
	cause  string
}

// quietAt is when nodes have neither come nor gone for long enough for moves to begin.
func (c *balanceState) quietAt() Instant { return c.membersChangedAt.Add(quietPeriod) }

// recordNodeLoss takes in that a node went without leaving, when there were so many.
func (c *balanceState) recordNodeLoss(now Instant, nodes int, p *peer) {
	within := now.Add(-time.Duration(p.TTL))
	c.nodeLosses = append(slices.DeleteFunc(c.nodeLosses, func(t Instant) bool { return t < within }), now)
	there := nodes - 1 + len(c.nodeLosses)
	if 2*len(c.nodeLosses) > there {
		c.brakeUntil, c.nodesBefore = now.Add(brakeDuration), max(c.nodesBefore, there)
	}
}

// planMoves returns what this node is to begin handing off now so that all bear their parts. inflight is how many of its
// moves are under way; may tells whether a resource held here can be moved and isn't being moved. Only the one who has
// too much acts, but all who see the same would have it do the same.
func (v *view) planMoves(now Instant, inflight int, canMove func(*slot) bool) (moves []transfer) {
	me := v.nodes[v.self]
	if me == nil || !me.acceptsWork() || inflight > maxInFlight/2 || !v.canBalance(now) {
		return nil
	}
	idle := func(s *slot) bool {
		_, ahead := v.leaseByWatch[s] // answered, and the watch is yet to tell
		return !ahead && canMove(s)
	}
	for s := range v.balance.moving {
		if idle(s) {
			delete(v.balance.moving, s) // it came to nothing
		}
	}
	flows := v.balanceFlows(me, now)
	if now < v.balance.nextScanAt || !slices.ContainsFunc(flows, func(f flow) bool { return v.credit(f.to) > 0 }) {
		return nil
	}
	moves = v.pickMoves(me, flows, maxInFlight-inflight, now, v.credit, idle)
	if len(moves) == 0 {
		v.balance.nextScanAt = max(v.balance.nextScanAt, now.Add(balanceRetryDelay))
	}
	return moves
}

// canBalance tells whether it is time for moves: nodes stay, all plan alike, and all but a few resources are held.
func (v *view) canBalance(now Instant) bool { return v.whyNoMoves(now) == "" }

// whyNoMoves says why it is no time for moves, "" when it is.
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
		return "some nodes don't know this version of the planner: upgrade them"
	case c.brakeUntil != 0:
		return "many nodes have vanished at once: they may be back in a moment"
	case waiting*100 > v.resources:
		return "more than 1 % of the resources wait for a holder, or for a move to a new one"
	case !v.listing.done || v.targetsStale || now < c.quietAt():
		return "a node has just come, gone or changed"
	}
	return ""
}

// balanceFlows returns how much this node is to give to whom. Own moves under way count as done.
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
				sh.home -= weight // it is not given back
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

// sameCandidates tells whether each resource that one of n nodes may be given may be given to all of them.
func (v *view) sameCandidates(n int) bool {
	for _, c := range v.classes {
		if len(c.preferred) != n && len(c.preferred) != 0 {
			return false
		}
	}
	return true
}

// withinBand tells whether no node is off its part by more than the band.
func (v *view) withinBand(shares []share, now Instant) bool {
	for _, sh := range shares {
		if off := sh.load - sh.quota; max(off, -off)*100 > v.bandPercent(now)*sh.quota {
			return false
		}
	}
	return true
}

func (v *view) bandPercent(now Instant) int64 {
	switch {
	case now.Sub(v.balance.churnedAt) < quietPeriod:
		return bandChurn
	case len(v.weights) > 1:
		return bandUneven
	}
	return bandExact
}

// matchSurplus lays what nodes have too much of end to end, and what others lack along it: whatever lies beside each other
// goes from the one to the other (the north-west corner rule). Nothing moves twice, and all agree on who gives what to
// whom.
func matchSurplus(shares []share, me *peer) []flow {
	var start, end int64 // of what this node has too much of
	for _, sh := range shares {
		if sh.peer == me {
			end = start + max(0, sh.load-sh.quota)
			break
		}
		start += max(0, sh.load-sh.quota)
	}
	var flows []flow
	var from int64 // where what this one lacks begins
	for _, sh := range shares {
		to := from + max(0, sh.quota-sh.load)
		if overlap := min(end, to) - max(start, from); overlap > 0 {
			flows = append(flows, flow{to: sh.peer, weight: overlap, cause: CauseBalance})
		}
		from = to
	}
	return flows
}

// balanceInPairs evens out nodes that can't all be given the same: whoever bears most gives to the one that bears least
// and can take some of it, once all have gone to where they belong, until no gap is left that a move would narrow. Ways
// through a third node would move twice as much for little gain. It leaves in each share its load after placing, and as
// its quota the load after evening too.
func (v *view) balanceInPairs(shares []share, me *peer, now Instant) (placing, balancing []flow) {
	held := make(map[*peer]map[*class]int64, len(shares))
	for _, sh := range shares {
		held[sh.peer] = map[*class]int64{}
		for c, w := range sh.peer.byClass {
			held[sh.peer][c] = w
		}
	}
	placing = placementFlows(shares, held, me)
	for i := range shares {
		shares[i].quota = shares[i].load
	}
	for {
		slices.SortFunc(shares, func(a, b share) int {
			return cmp.Or(cmp.Compare(b.quota*a.peer.Weight, a.quota*b.peer.Weight), cmp.Compare(a.peer.id, b.peer.id))
		})
		from, to, c, w := widestGap(shares, held, v.bandPercent(now))
		if w == 0 {
			return placing, balancing
		}
		shares[from].quota -= w
		shares[to].quota += w
		held[shares[from].peer][c] -= w
		held[shares[to].peer][c] += w
		if shares[from].peer == me {
			balancing = append(balancing, flow{to: shares[to].peer, class: c, weight: w, cause: CauseBalance})
		}
	}
}

// widestGap returns the two nodes with the widest gap that a move would narrow, of which class, and how much of it. The
// shares are in the order of their quotas, most first.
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

// placementFlows sends resources that are with a node that may not have them any more, or that they don't prefer, to
// nodes that they do prefer, as far as these have room. They are where they are because there was no room, or no such
// node, or because their specs were others.
func placementFlows(shares []share, held map[*peer]map[*class]int64, me *peer) (flows []flow) {
	for i := range shares { // in order of id
		from := &shares[i]
		for _, c := range misplacedClasses(from.peer) {
			w := held[from.peer][c]
			best := slices.DeleteFunc(slices.Clone(shares), func(sh share) bool { return !c.prefersNode(sh.peer) })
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

// misplacedClasses returns, in order, the classes of which a node holds something though they prefer other nodes.
func misplacedClasses(p *peer) (classes []*class) {
	for c := range p.byClass {
		if c != nil && len(c.preferred) > 0 && !c.prefersNode(p) {
			classes = append(classes, c)
		}
	}
	slices.SortFunc(classes, func(a, b *class) int { return cmp.Compare(a.name, b.name) })
	return classes
}

// mayEvenOut tells whether a node may give resources of a class to another to even out their loads: not if the class
// prefers the first of them.
func (c *class) mayEvenOut(from, to *peer) bool {
	return c.prefersNode(to) || to.canRun(c) && !c.prefersNode(from)
}

// moveReasons says for people why balancing moves a resource.
var moveReasons = map[string]string{
	CauseBalance: "evens out the load",
	CauseReturn:  "goes back to where it was before that node left",
	CausePlace:   "belongs there by what it requires or prefers",
}

// pickMoves picks resources for the flows, as far as the receivers give credit: those that came from a receiver as it
// left, then what was moved once already, then the heaviest that fit, and of those the ones held longest, so that what
// moved lately stays.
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
		if _, moving := v.balance.moving[s]; moving || !s.isActive() || !canMove(s) {
			continue
		}
		f := flowFor(s, flows, credit, cooling, v.balance.excluded[s])
		if f == nil {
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

// excludeNodes remembers which nodes can't run a resource that this one holds, so that it isn't given to them to even out
// the load. A node that starts again, as with another flag, is another peer.
func (v *view) excludeNodes(s *slot, nodes []string) {
	for _, id := range nodes {
		if p := v.nodes[id]; p != nil {
			v.balance.excluded[s] = append(v.balance.excluded[s], p)
		}
	}
}

// flowFor returns the flow that a resource is to go with, nil when it stays. One that goes back to where it came from
// need not cool down, and goes nowhere else while it can. To nodes that can't run it, it does not go.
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

// inMovingOrder yields what a node holds in the order in which it is given away: the heaviest first, and of those the
// ones held longest. When all weigh the same, that is the order in which they came to this node, and they are listed in
// it. Sorting 100,000 for the sake of a few hundred takes longer than moving those, and even a heap of them is built
// only so often that it takes a quarter of the time.
//
// Guests come first: those that a receiver had before it left, since nothing moves again for them, then other nodes',
// which have moved once and settle with the second time. So a rolling restart moves nothing more than twice.
func (v *view) inMovingOrder(me *peer, flows []flow, now Instant) iter.Seq[*slot] {
	if me.guests > 0 {
		v.balance.nextScanAt = now.Add(4 * planCost * time.Duration(me.held.n))
		return func(yield func(*slot) bool) {
			for _, s := range guestSlots(me, flows) {
				if !yield(s) {
					return
				}
			}
			v.heaviestHeld(me, now)(yield)
		}
	}
	return v.heaviestHeld(me, now)
}

// guestSlots returns what a node holds that has an origin, those first that go with a flow to theirs.
func guestSlots(me *peer, flows []flow) []*slot {
	var back, other []*slot
	for s := range me.held.all() {
		switch {
		case s.origin == 0:
		case slices.ContainsFunc(flows, func(f flow) bool { return s.cameFrom(f.to) }):
			back = append(back, s)
		default:
			other = append(other, s)
		}
	}
	return append(back, other...)
}

// heaviestHeld is inMovingOrder without regard to origins.
func (v *view) heaviestHeld(me *peer, now Instant) iter.Seq[*slot] {
	if len(v.weights) <= 1 && me.id == v.self {
		return me.held.all()
	}
	v.balance.nextScanAt = now.Add(4 * planCost * time.Duration(me.held.n))
	own := make(slotHeap, 0, me.held.n)
	for s := range me.held.all() {
		own = append(own, s)
	}
	heap.Init(&own)
	return func(yield func(*slot) bool) {
		for len(own) > 0 && yield(heap.Pop(&own).(*slot)) {
		}
	}
}

// slotHeap is a heap.
type slotHeap []*slot

func (h slotHeap) Len() int { return len(h) }

func (h slotHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }

func (h slotHeap) Less(i, j int) bool {
	return cmp.Or(cmp.Compare(h[j].weight, h[i].weight), cmp.Compare(h[i].claimRev, h[j].claimRev), h[i].key.Compare(h[j].key)) < 0
}

// Push is for package heap.
func (h *slotHeap) Push(x any) { *h = append(*h, x.(*slot)) }

// Pop is for package heap.
func (h *slotHeap) Pop() any {
	last := len(*h) - 1
	s := (*h)[last]
	*h = (*h)[:last]
	return s
}

// credit returns how many more claims this node may put on a node's present intake lease, besides those it has under
// way: its part, among all who may, of what the lease still takes. Parts of less than one are rounded up, or nobody
// could; the quota is then overdrawn by no more than the nodes there are. It is 0 for a node whose intake lease has
// been found gone, until it names another: each try would stop a runner for nothing.
func (v *view) credit(p *peer) int {
	left := p.Intake.Quota - p.onIntake
	if left <= 0 || p.intakeGoneRev == p.rev {
		return 0
	}
	return max(1, left/max(1, len(v.members)-1))
}

// What was chosen above, or has to go because this node is emptied, begins to move as there is room for it.

const (
	// maxMoving is how many resources a node has between two holders at once.
	maxMoving = 256
	// writeProofTTL is how long after a guarded write got through a runner may be stopped for a move. A node that can't
	// write would stop it for nothing.
	writeProofTTL = 3 * time.Second
	// moveDecisionTTL is for how long a move that is to even out the load may wait: what it was decided from is old then.
	moveDecisionTTL = 10 * time.Second
)

// move is one hand-off by this node, from the decision until the view shows it done or nothing came of it. While its
// hold names another move, or none, nothing comes of it.
type move struct {
	hold      *hold
	to        *peer
	cause     string // one of the Cause constants
	decidedAt Instant
	begun     bool  // the runner is to stop, and then the claim goes
	landedRev int64 // revision of the claim at the next holder; 0: it isn't there yet
}

// moveQueue are all of a term.
type moveQueue struct {
	waiting        map[*peer][]*move // to begin, by target
	begun          []*move           // they take up their targets' credit until the view counts them there
	evacuating     bool              // everything is to go to others
	nextRetargetAt Instant           // when it is next asked where to
}

// rebalance asks the plan what this node should give away.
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
		return l.health.stage == 0 || h.condition().Err != nil // an ailing node keeps its healthy resources
	})
	for _, m := range moves {
		l.queueMove(move{hold: l.holds[m.slot.key], to: m.to, cause: m.cause, decidedAt: now})
	}
	if len(moves) > 0 {
		l.emit(Event{Type: Balanced, Count: len(moves)})
	}
}

// queueMove has a resource moved as soon as there is room for it.
func (l *Loop) queueMove(m move) {
	m.hold.move = &m
	l.moves.waiting[m.to] = append(l.moves.waiting[m.to], &m)
}

// beginMoves begins no more moves at once than can be under way and than their targets have credit for: a resource
// waits with its runner going, not without one. What can begin is at the front of its queue, so a turn doesn't look at
// the rest.
func (l *Loop) beginMoves(now Instant) {
	m := &l.moves
	m.begun = slices.DeleteFunc(m.begun, func(b *move) bool {
		return b.landedRev == 0 && b.hold.move != b || b.landedRev != 0 && b.landedRev <= l.view.rev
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

// countInFlight counts the resources between two holders.
func (m *moveQueue) countInFlight() (n int) {
	for _, b := range m.begun {
		if b.landedRev == 0 {
			n++
		}
	}
	return n
}

// countTo counts the moves that take up a node's credit.
func (m *moveQueue) countTo(to *peer) (n int) {
	for _, b := range m.begun {
		if b.to == to {
			n++
		}
	}
	return n
}

// retargetMoves has all that can go elsewhere go to its target while this node is emptied, and takes back what has not
// begun once it isn't any more. What has no runner is looked at again: to whom it is to go, and whether at all, changes
// without a word about the resource itself.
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

// waitsForMove tells whether a resource is to be handed off, as all that this node holds, and can be soon. While its
// target takes nothing it would wait for long, and without a runner.
func (l *Loop) waitsForMove(h *hold) bool {
	to := h.slot.target
	return to != nil && l.isEvacuating() && l.view.credit(to) > 0
}

// probeWrites makes a write that harms nothing, to see whether writes get through.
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

// Every move costs a gap and a login. So loads are made exact only after a node has joined or was uncordoned, and
// after they have drifted beyond a tolerance. The load that trials shift is never evened out.
const (
	// A node may be off its share by tolerancePercent of it, or by toleranceResources of average weight.
	tolerancePercent   = 10
	toleranceResources = 2
	// exactBalancePeriod is how long exact loads are pursued after the last reason or move. With weights, they may be impossible.
	exactBalancePeriod = 2 * moveCooldown
)

// startExactBalance starts to make the loads exact, as they are now: earlier trials count no longer.
func (v *view) startExactBalance(now Instant) {
	v.balance.exactUntil = now.Add(exactBalancePeriod)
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
	sh.home = sh.load - int64(p.guests) + int64(v.claimsByOrigin[p.marker])
	return sh
}

// shouldBalance reports whether moves are to bring the shares to their quotas, and updates calm.exactUntil. even says
// that the shares are as near to their quotas as they need to get.
func (v *view) shouldBalance(shares []share, even bool, now Instant) bool {
	switch {
	case even && v.bandPercent(now) != bandChurn:
		v.balance.exactUntil = 0
	case even:
	case !withinTolerance(shares), len(v.balance.moving) > 0 && now < v.balance.exactUntil:
		v.balance.exactUntil = now.Add(exactBalancePeriod)
	}
	return !even && now < v.balance.exactUntil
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
