package cluster

import (
	"cmp"
	"slices"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
)

// Deciding when to bid is the only part of planning that depends on a clock. Clock differences can only delay a bid or
// make two nodes bid for the same resource. Compare-and-swap then picks the winner.
const (
	// settleDelay is how long all bids wait after a node has joined, because more nodes may be joining.
	settleDelay = 250 * time.Millisecond
	// maxSettleDelay limits how long a stream of joining nodes can delay bids.
	maxSettleDelay = time.Second
	// On a busy cluster, nodes replan only at revisions that are checkpointRevs apart. They wait up to checkpointWait
	// for such a revision.
	checkpointRevs = 64
	checkpointWait = 100 * time.Millisecond
	// strayBidWindow is how long bids may still arrive that were made while nodes disagreed on the plan.
	strayBidWindow = 50 * time.Millisecond
	// minLateAfter is the minimum time that a node must have claimed nothing before others bid for its resources.
	minLateAfter = time.Second
	// planCost is the estimated planning time per unassigned resource. It is used to limit planning to a quarter of a
	// node's time.
	planCost = time.Microsecond
	// latencyWindow is the length of the two windows over which the slowest bid response is tracked.
	latencyWindow = 10 * time.Second
)

// bidState is the view's state for timing plans and bids.
type bidState struct {
	headRev        int64            // highest revision that the watch has delivered
	planFromAt     Instant          // earliest time to replan at a checkpoint
	settledAt      Instant          // time to replan even without a checkpoint; no bids before it
	settleDeadline Instant          // limit to which further joins can postpone settledAt
	nextReplanAt   Instant          // no new plan before this time
	early          []earlyResponse  // responses that are ahead of the view, sorted by revision
	maxLatency     [2]time.Duration // of bid responses, in the current and the previous latencyWindow
	windowStart    Instant          // start of the current latencyWindow
}

// earlyResponse records that a response about a slot arrived ahead of the watch. It is retained until the view reaches
// rev.
type earlyResponse struct {
	slot  *slot
	rev   int64
	isBid bool // the response is to one of this node's bids
}

// addEarlyResponse inserts a in revision order. Responses arrive nearly in order, so the position is near the end. A
// linear search would make 100,000 claims take a minute while the watch is slow.
func (b *bidState) addEarlyResponse(a earlyResponse) {
	i, _ := slices.BinarySearchFunc(b.early, a.rev+1, func(a earlyResponse, rev int64) int { return cmp.Compare(a.rev, rev) })
	b.early = slices.Insert(b.early, i, a)
}

// extendSettling delays bids by settleDelay because a node has joined or changed, up to maxSettleDelay in total.
func (b *bidState) extendSettling(now Instant) {
	if now >= b.settledAt {
		b.settleDeadline = now.Add(maxSettleDelay)
	}
	b.settledAt = max(b.settledAt, min(now.Add(settleDelay), b.settleDeadline))
	b.planFromAt = b.settledAt.Add(-checkpointWait)
}

// onDisagreement handles a claim by a node other than the target that this view had chosen. The two nodes planned from
// different states and would keep disagreeing. Every node that notices therefore recomputes all targets and stops
// bidding until then.
func (v *view) onDisagreement(now Instant) {
	if v.targetsStale {
		return
	}
	v.targetsStale = true
	v.bids.planFromAt = max(v.bids.planFromAt, now.Add(strayBidWindow))
	v.bids.settledAt = max(v.bids.settledAt, v.bids.planFromAt.Add(checkpointWait))
}

// advanceRevision is called before each watched record is applied, and replans if rev crosses a checkpoint. On a busy
// cluster, nodes that replan at the same time see different states and keep disagreeing, so they replan at the same
// revision instead. On an idle cluster the states are equal, and no checkpoint is needed.
func (v *view) advanceRevision(rev int64, now Instant) {
	passed := v.bids.headRev/checkpointRevs != rev/checkpointRevs
	v.bids.headRev = rev
	if passed && v.targetsStale && v.listing.done && now >= v.bids.planFromAt && now >= v.bids.nextReplanAt {
		v.events = append(v.events, Event{Type: Planned, Count: v.replan(now)})
		v.bids.settledAt = now
	}
}

// replanDue reports whether targets should be recomputed now.
func (v *view) replanDue(now Instant) bool {
	return v.listing.done && now >= v.bids.settledAt && now >= v.bids.nextReplanAt && (v.targetsStale || v.roomFreed && v.roomMayHelp())
}

// roomMayHelp reports whether freed capacity could give a resource a target. That needs a resource that has candidate
// nodes but no target, either unclaimed or held by a node that must give it up.
func (v *view) roomMayHelp() bool {
	for _, c := range v.classes {
		if c.pending.n > 0 && len(c.candidates) > 0 {
			return true
		}
	}
	without := v.unassignedCount() // becomes the number without a target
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

// replan recomputes the targets of all unassigned resources and returns how many changed. If only capacity was freed,
// it covers just the resources without a target.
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
		p.waitingSince = since // a new plan must not reset the lateness timer
	}
	v.targetsStale, v.roomFreed = false, false
	v.bids.nextReplanAt = now.Add(4 * planCost * time.Duration(len(slots)))
	return changed
}

// dueBids returns up to limit resources that this node should bid for now: first those targeted at it, then those that
// other nodes are late to claim. Resources with a pending bid are skipped.
func (v *view) dueBids(now Instant, limit int) []*slot {
	v.endCooldowns(now)
	me := v.nodes[v.self]
	if me == nil || !me.acceptsWork() || !v.listing.done || v.targetsStale || now < v.bids.settledAt || now < v.revoked.until {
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

// endCooldowns makes resources available for bids again whose deletion cooldown has expired.
func (v *view) endCooldowns(now Instant) {
	for s := range v.coolingDown.all() {
		if v.notBefore[s] > now {
			return
		}
		v.placeInList(s, now)
	}
}

// appendOverdueBids appends to due the resources that p is so late to claim that it is this node's turn to bid. The
// k-th node by rendezvous hash bids after k times lateAfter, and one turn earlier for resources that became unheld
// after p was found late. Lateness is measured up to view.freshAt, so that no peer appears late while this node's watch
// stalls.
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

// lateAfter returns how long a node may take to claim a resource before it counts as late.
func (v *view) lateAfter() time.Duration {
	return max(minLateAfter, 4*max(v.bids.maxLatency[0], v.bids.maxLatency[1]))
}

// rank returns the 1-based position of me, by rendezvous hash, among the candidates for s other than without.
func (v *view) rank(s *slot, me, without *peer) int {
	rank, mine := 1, rendezvous(s, me)
	for _, p := range s.class.candidates {
		if p != without && p != me && rendezvous(s, p) > mine {
			rank++
		}
	}
	return rank
}

// onBidResponse records the latency and revision of the response to a bid. The bid may be repeated only once the view
// has reached rev, because until then the view lacks the state that decided it.
func (v *view) onBidResponse(s *slot, took time.Duration, rev int64) {
	b := &v.bids
	if v.freshAt.Sub(b.windowStart) > latencyWindow {
		b.maxLatency[1], b.maxLatency[0], b.windowStart = b.maxLatency[0], 0, v.freshAt
	}
	b.maxLatency[0] = max(b.maxLatency[0], took)
	b.addEarlyResponse(earlyResponse{s, rev, true})
	v.dropEarlyResponses()
}

// dropEarlyResponses discards the early responses whose revision the view has reached.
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
			continue // the watch has delivered the claim, and the slot may already be removed
		}
		v.removeIfEmpty(a.slot)
	}
}

// nextDue returns the next time at which work is due without any input: a plan, a bid, the end of a cooldown, or
// rebalancing. It returns false if there is none.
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

// sendBids queues bids for the resources that this node should claim. It bids more slowly while the view lags. While the
// CPU is overloaded it sends single bids, which is just enough for no other node to find it late and plan again.
func (l *Loop) sendBids(now Instant) {
	room := (l.maxBidCommits()-l.out.bidCommits)*MaxCommit - l.out.queued
	if room <= 0 || now < l.nextBidAt {
		return
	}
	due := l.view.dueBids(now, room)
	if len(due) == 0 {
		return
	}
	behind := now.Sub(l.view.freshAt) > l.term.timing.livenessTimeout/2
	if limit.FindCPU(l.term.values).IsOverloaded() {
		due, behind = due[:1], true
	} else if behind {
		due = due[:min(len(due), MaxCommit)]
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

// pendingBid describes a bid until its response arrives, because the watch may deliver the claim first.
type pendingBid struct {
	change   string
	gap      gap
	complete *time.Time // see loss
}

// bidValues returns a function that encodes the claim value for a bid made at now. The function caches encodings, since
// most are identical.
func (l *Loop) bidValues(now Instant) func(*slot) []byte {
	wall, texts := wallClock(), map[Arrival][]byte{}
	return func(s *slot) []byte {
		a := l.arrivalOf(s, now, wall)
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

// wallClock returns the current UTC time at the precision stored in claims.
func wallClock() time.Time { return time.Now().UTC().Truncate(time.Millisecond) }

// queueBid queues a compare-and-swap that claims s on the given lease. It succeeds only if the claim key is absent, or
// is the stale claim of a term that has ended.
func (l *Loop) queueBid(s *slot, value []byte, on *lease, now Instant) {
	key := s.key
	a := pendingBid{change: ChangeNew, gap: l.gapOf(s)}
	if a.gap != (gap{}) {
		a.change = ChangeTakeover
	}
	if s.lost != nil {
		a.complete = s.lost.complete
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
				// The write was refused or its outcome is unknown. If the watch shows the claim on our lease, it is
				// adopted.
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
