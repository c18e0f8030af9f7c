package cluster

import (
	"cmp"
	"slices"
	"time"
)

// When to bid is the only part of planning that asks a clock. Clocks that differ only delay a bid, or make two nodes
// bid for the same resource: compare-and-swap then decides, and one of them has asked in vain.
const (
	// settleDelay is for how long after a node has joined nobody bids, since more may be joining.
	settleDelay = 250 * time.Millisecond
	// maxSettleDelay is for how long nodes that keep joining can put off all bids.
	maxSettleDelay = time.Second
	// checkpointRevs is how many revisions apart new plans are made while much goes on, and checkpointWait for how long one
	// is waited for.
	checkpointRevs = 64
	checkpointWait = 100 * time.Millisecond
	// strayBidWindow is how long bids made from a state that nodes disagreed on may still arrive.
	strayBidWindow = 50 * time.Millisecond
	// minLateAfter is how long a node must have claimed nothing for others to bid for what it is to claim.
	minLateAfter = time.Second
	// planCost is taken for the time that a new plan needs for each homeless resource, so that plans take up a
	// quarter of a node's time at most.
	planCost = time.Microsecond
	// latencyWindow is how long the slowest answer to a bid is remembered, and at most twice that.
	latencyWindow = 10 * time.Second
)

// bidState is what bidding needs to remember.
type bidState struct {
	headRev        int64            // highest revision that the watch has brought
	planFromAt     Instant          // from when a new plan is made when the log comes to a checkpoint
	settledAt      Instant          // by when it is made anyway; nobody bids before
	settleDeadline Instant          // when it is taken for settled, whatever else joins
	nextReplanAt   Instant          // no new plan before this
	early          []earlyResponse  // that are ahead of the view, by revision
	maxLatency     [2]time.Duration // answers, in this span of recent and the one before
	windowStart    Instant          // when this span began
}

// earlyResponse is what an answer told of a slot ahead of the view: until the view has come to that revision, it counts.
type earlyResponse struct {
	slot  *slot
	rev   int64
	isBid bool // of ours
}

// addEarlyResponse keeps an answer until the view is there. Answers come nearly in order, so its place is found near the end.
// Searching all of them each time would make 100,000 claims take a minute while the watch is slow.
func (b *bidState) addEarlyResponse(a earlyResponse) {
	i, _ := slices.BinarySearchFunc(b.early, a.rev+1, func(a earlyResponse, rev int64) int { return cmp.Compare(a.rev, rev) })
	b.early = slices.Insert(b.early, i, a)
}

func (b *bidState) extendSettling(now Instant) {
	if now >= b.settledAt {
		b.settleDeadline = now.Add(maxSettleDelay)
	}
	b.settledAt = max(b.settledAt, min(now.Add(settleDelay), b.settleDeadline))
	b.planFromAt = b.settledAt.Add(-checkpointWait)
}

// onDisagreement notes that a node has claimed what this one had targeted at a third. The two have planned from
// different states, and would go on to disagree about whatever comes; so all who notice choose all targets anew, and
// bid for nothing until then.
func (v *view) onDisagreement(now Instant) {
	if v.targetsStale {
		return
	}
	v.targetsStale = true
	v.bids.planFromAt = max(v.bids.planFromAt, now.Add(strayBidWindow))
	v.bids.settledAt = max(v.bids.settledAt, v.bids.planFromAt.Add(checkpointWait))
}

// advanceRevision comes to the next revision of the log. While much goes on, nodes that plan anew at the same moment do so
// from different states, and go on to disagree; so each does at the same revision, whenever it gets there. When little
// goes on the states are the same, and no checkpoint need be waited for.
func (v *view) advanceRevision(rev int64, now Instant) {
	passed := v.bids.headRev/checkpointRevs != rev/checkpointRevs
	v.bids.headRev = rev
	if passed && v.targetsStale && v.listing.done && now >= v.bids.planFromAt && now >= v.bids.nextReplanAt {
		v.events = append(v.events, Event{Type: Planned, Count: v.replan(now)})
		v.bids.settledAt = now
	}
}

// replanDue tells whether targets are to be chosen anew now.
func (v *view) replanDue(now Instant) bool {
	return v.listing.done && now >= v.bids.settledAt && now >= v.bids.nextReplanAt && (v.targetsStale || v.roomFreed && v.roomMayHelp())
}

// roomMayHelp tells whether something waits for room, and there are nodes that may have it: something unclaimed, or
// held by a node that is to give it away.
func (v *view) roomMayHelp() bool {
	for _, c := range v.classes {
		if c.pending.n > 0 && len(c.candidates) > 0 {
			return true
		}
	}
	without := v.unassignedCount() // a target
	for _, p := range v.members {
		without -= p.targets
	}
	for _, p := range v.members {
		for c := range p.byClass {
			if without > 0 && !p.isStaying() && c != nil && len(c.candidates) > 0 {
				return true
			}
		}
	}
	return false
}

// replan chooses targets anew, of all that is homeless or, when only room came free, of what had none, and returns how
// many changed.
func (v *view) replan(now Instant) int {
	var slots []*slot
	for s := range v.unassignedSlots() {
		if v.targetsStale || s.target == nil {
			slots = append(slots, s)
		}
	}
	sortSlots(slots, mostConstrainedFirst)
	before := make([]*peer, len(slots))
	waited := map[*peer]Instant{}
	for i, s := range slots {
		before[i] = s.target
		if s.target != nil {
			waited[s.target] = s.target.waitingSince
			v.setTarget(s, nil)
		}
	}
	assignTargets(slots, v.setTarget)
	changed := 0
	for i, s := range slots {
		if s.target != before[i] {
			changed++
			v.placeInList(s, now)
		}
	}
	for p, since := range waited {
		p.waitingSince = since // a new plan resets no timer
	}
	v.targetsStale, v.roomFreed = false, false
	v.bids.nextReplanAt = now.Add(4 * planCost * time.Duration(len(slots)))
	return changed
}

// dueBids returns up to limit resources that this node is to bid for now: what is targeted at it, then what others are
// late with. What was asked for already is left out.
func (v *view) dueBids(now Instant, limit int) []*slot {
	v.endCooldowns(now)
	me := v.nodes[v.self]
	if me == nil || !me.acceptsWork() || !v.listing.done || v.targetsStale || now < v.bids.settledAt {
		return nil
	}
	var due []*slot
	for s := range me.toClaim.all() {
		if len(due) == limit {
			return due
		}
		if !s.bidPending {
			due = append(due, s)
		}
	}
	for _, p := range v.members {
		if p != me && len(due) < limit {
			due = v.appendOverdueBids(p, me, now, due, limit)
		}
	}
	return due
}

// endCooldowns has resources bid for again whose rest is over.
func (v *view) endCooldowns(now Instant) {
	for s := range v.coolingDown.all() {
		if v.notBefore[s] > now {
			return
		}
		v.placeInList(s, now)
	}
}

// appendOverdueBids adds what another node is so late with that it is this node's turn to bid: the k-th by rendezvous hash
// bids after k times lateAfter, and one turn earlier for what came after the other was found to be late. Lateness is
// measured in time that the view is proven to have seen, so that nobody seems late while the own watch stalls.
func (v *view) appendOverdueBids(p, me *peer, now Instant, due []*slot, limit int) []*slot {
	idle := max(p.waitingSince, p.claimedAt)
	if p.toClaim.n == 0 || p.lateSince == 0 && v.freshAt.Sub(idle) <= v.lateAfter() {
		return due
	}
	if p.lateSince == 0 {
		p.lateSince = now
	}
	for s := range p.toClaim.all() {
		if len(due) == limit {
			break
		}
		turns := int(max(0, v.freshAt.Sub(max(idle, s.unheldSince))) / v.lateAfter())
		if s.unheldSince >= p.lateSince {
			turns++
		}
		if turns > 0 && !s.bidPending && v.isEligible(s, me) && v.rank(s, me, p) <= turns {
			due = append(due, s)
		}
	}
	return due
}

// lateAfter is how long a node may take to claim something.
func (v *view) lateAfter() time.Duration {
	return max(minLateAfter, 4*max(v.bids.maxLatency[0], v.bids.maxLatency[1]))
}

// rank returns this node's place, from 1, among those who may have a resource when the one left out is late with it.
func (v *view) rank(s *slot, me, without *peer) int {
	rank, mine := 1, rendezvous(s, me)
	for _, p := range s.class.candidates {
		if p != without && p != me && rendezvous(s, p) > mine {
			rank++
		}
	}
	return rank
}

// onBidResponse takes in that a bid of this node was answered, after how long, as of which revision. It may be made
// again once the view has reached that revision: before, the view doesn't know what the answer rests on.
func (v *view) onBidResponse(s *slot, took time.Duration, rev int64) {
	b := &v.bids
	if v.freshAt.Sub(b.windowStart) > latencyWindow {
		b.maxLatency[1], b.maxLatency[0], b.windowStart = b.maxLatency[0], 0, v.freshAt
	}
	b.maxLatency[0] = max(b.maxLatency[0], took)
	b.addEarlyResponse(earlyResponse{s, rev, true})
	v.dropEarlyResponses()
}

// dropEarlyResponses drops what is remembered of answers that the view has caught up with.
func (v *view) dropEarlyResponses() {
	b := &v.bids
	for len(b.early) > 0 && b.early[0].rev <= v.rev {
		a := b.early[0]
		b.early = b.early[1:]
		if _, ahead := v.leaseByWatch[a.slot]; a.isBid {
			a.slot.bidPending = false
		} else if ahead && a.slot.claimRev <= v.rev {
			delete(v.leaseByWatch, a.slot)
		} else {
			continue // the watch has told of it, and the slot may be forgotten already
		}
		v.removeIfEmpty(a.slot)
	}
}

// nextDue returns when something will be due without any news: a plan, a bid, the end of a rest, or moves.
func (v *view) nextDue(now Instant) (Instant, bool) {
	next, found := Instant(0), false
	at := func(t Instant) {
		if t > now && (!found || t < next) {
			next, found = t, true
		}
	}
	at(v.bids.settledAt)
	if v.targetsStale || v.roomFreed {
		at(v.bids.nextReplanAt)
	}
	if s := v.coolingDown.first; s != nil {
		at(v.notBefore[s])
	}
	for _, p := range v.members {
		if p.toClaim.n > 0 && p.id != v.self {
			base, s := max(p.waitingSince, p.claimedAt, p.toClaim.first.unheldSince), v.lateAfter()
			at(base.Add(s * (1 + max(0, v.freshAt.Sub(base)/s))))
		}
	}
	at(v.balance.quietAt())
	return next, found
}

// sendBids claims what the plan says is this node's to claim.
func (l *Loop) sendBids(now Instant) {
	limit := (l.maxBidCommits()-l.out.bidCommits)*MaxCommit - l.out.queued
	behind := now.Sub(l.view.freshAt) > l.term.timing.livenessTimeout/2
	if behind {
		limit = min(limit, MaxCommit)
	}
	if limit <= 0 || now < l.nextBidAt {
		return
	}
	due := l.view.dueBids(now, limit)
	if len(due) == 0 {
		return
	}
	l.grantAhead(len(due), now)
	sent, valueOf := 0, l.bidValues(now)
	for _, s := range due {
		on := l.leaseWithRoom(now)
		if on == nil {
			break
		}
		l.queueBid(s, valueOf(s), on, now)
		sent++
	}
	if sent > 0 {
		l.emit(Event{Type: BidsSent, Count: sent})
	}
	if behind {
		l.nextBidAt = now.Add(laggingBidDelay)
	}
}

// pendingBid is what is remembered of a bid until it is answered: the watch may bring the claim before the answer does.
type pendingBid struct {
	change string
	gap    gap
}

// bidValues returns what makes the values of the claims that are bid for at one moment. Most of them are the same.
func (l *Loop) bidValues(now Instant) func(*slot) []byte {
	wall, texts := wallClock(), map[Arrival][]byte{}
	return func(s *slot) []byte {
		var a Arrival
		if l.AllRead(FormArrival) {
			a = l.arrivalOf(s, now, wall)
		}
		if texts[a] == nil {
			texts[a] = encodeClaim(ClaimValue{Node: l.cfg.Self.ID, Arrival: a})
		}
		return texts[a]
	}
}

// arrivalOf returns the Arrival of a bid.
func (l *Loop) arrivalOf(s *slot, now Instant, wall time.Time) Arrival {
	g := l.gapOf(s)
	if g == (gap{}) {
		return Arrival{Since: wall, Cause: CauseNew}
	}
	a := Arrival{Since: wall, Cause: CauseFreed, Gap: Duration(max(g.length(now), 0).Round(time.Millisecond)), GapUnknown: g.unknown}
	if s.lost != nil && s.lost.node != "" {
		a.Cause, a.Lost = CauseTakeover, s.lost.node
	}
	return a
}

// wallClock is the time of day, as exact as claims tell it.
func wallClock() time.Time { return time.Now().UTC().Truncate(time.Millisecond) }

func (l *Loop) queueBid(s *slot, value []byte, on *lease, now Instant) {
	key := s.key
	a := pendingBid{change: ChangeNew, gap: l.gapOf(s)}
	if a.gap != (gap{}) {
		a.change = ChangeTakeover
	}
	l.pendingBids[key] = a
	s.bidPending = true
	l.enqueue(request{
		op: Op{
			If: []Guard{{ClaimPath(key), s.staleClaimRev}}, Path: ClaimPath(key), Value: value, Lease: on.id,
		},
		on: on,
		then: func(res Result, ans Answer, err error) {
			delete(l.pendingBids, key)
			answered := l.out.respondedAt
			l.view.onBidResponse(s, answered.Sub(now), ans.Rev)
			switch {
			case err != nil:
				// Unknown, or refused: the watch shows which. What it shows on our lease is adopted.
				l.nextBidAt = answered.Add(retryInterval)
			case !res.Done:
				l.emit(Event{Type: BidLost, Key: key})
			default:
				l.emit(Event{Type: BidWon, Key: key, Epoch: ans.Rev})
			}
			if h := l.holds[key]; h != nil {
				l.markDirty(h)
			}
		},
	})
}
