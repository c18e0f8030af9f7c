package cluster

import (
	"cmp"
	"maps"
	"slices"
	"sort"

	"github.com/cespare/xxhash/v2"
)

// planners are the versions of the rules below, with every constant in them, that this node can plan by. Nodes agree on
// targets only if they plan alike, so whatever changes a target needs a new version; the last one stays, for as long as
// nodes are being replaced one by one.
var planners = []int{1, 2}

// zonesSince is the version from which zones and preferences count. Before, the cluster is one zone.
const zonesSince = 2

// bestTarget returns who is to have a resource that has just become homeless: of those who may have it and have room,
// the node with the least load for its weight; among equals one of the zone with the least load for its weight; then
// the first by rendezvous hash, so that equal nodes get equal parts. Nodes that the class prefers come before all
// others. It is nil when nobody has room.
func bestTarget(s *slot) *peer {
	p := lightestOf(s, s.class.preferred)
	if p == nil && len(s.class.preferred) < len(s.class.candidates) {
		p = lightestOf(s, s.class.candidates)
	}
	return p
}

// lightestOf chooses among some of the nodes.
func lightestOf(s *slot, among []*peer) *peer {
	var best *peer
	for _, p := range among {
		if p.load+int64(s.weight) <= p.Room() && (best == nil || isLighter(s, p, best)) {
			best = p
		}
	}
	return best
}

// isLighter tells whether a would bear less than b for its weight, were it given the slot, or would as much and its zone
// less.
func isLighter(s *slot, a, b *peer) bool {
	w := int64(s.weight)
	if c := cmp.Compare((a.load+w)*b.Weight, (b.load+w)*a.Weight); c != 0 {
		return c < 0
	}
	if a.zone != b.zone {
		// Halfway to the next unit is what gives zones of all sizes their parts (Webster, 1832).
		if c := cmp.Compare((2*a.zone.load+w)*b.zone.weight, (2*b.zone.load+w)*a.zone.weight); c != 0 {
			return c < 0
		}
	}
	return rendezvous(s, a) > rendezvous(s, b)
}

// rendezvous is the rank that a node has for a resource: highest random weight (Thaler and Ravishankar, 1998), from the
// xxhash of both, mixed as in splitmix64. Weaker hashes of short ids gave one of three nodes everything.
func rendezvous(s *slot, p *peer) uint64 {
	x := s.hash ^ p.hash
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// sortEntry is a slot with what it is sorted by. What is compared lies side by side: a million slots all over memory
// would take ten times as long.
type sortEntry struct {
	class  *class
	hash   uint64
	weight int16
	slot   *slot
}

// heaviestFirst orders slots in a way that all nodes agree on: large ones first, since small ones fit anywhere.
func heaviestFirst(a, b sortEntry) int {
	switch {
	case a.weight != b.weight:
		return cmp.Compare(b.weight, a.weight)
	case a.hash != b.hash:
		return cmp.Compare(a.hash, b.hash)
	}
	return a.slot.key.Compare(b.slot.key)
}

// mostConstrainedFirst is the order in which targets are chosen anew: by class, the choosiest first, then the heaviest first.
func mostConstrainedFirst(a, b sortEntry) int {
	if a.class != b.class {
		return cmp.Or(cmp.Compare(len(a.class.preferred), len(b.class.preferred)), cmp.Compare(a.class.name, b.class.name))
	}
	return heaviestFirst(a, b)
}

// sortSlots sorts by heaviestFirst or choosiestFirst.
func sortSlots(slots []*slot, compare func(a, b sortEntry) int) {
	entries := make([]sortEntry, len(slots))
	for i, s := range slots {
		entries[i] = sortEntry{s.class, s.hash, s.weight, s}
	}
	slices.SortFunc(entries, compare)
	for i := range entries {
		slots[i] = entries[i].slot
	}
}

// assignTargets chooses targets for homeless slots that have none, from the loads of their peers and nothing else: in what
// order they became homeless, and what came before, doesn't matter. Each class is spread over the nodes that may have
// it so that their loads come to one level, the class with the fewest such nodes first; which slot goes where within
// these quotas is by rendezvous hash. Who plans again when a part of the plan has been carried out gets the same for
// the rest (as long as classes don't overlap). Choosing a node for one slot after the other would change half of it
// each time.
//
// The slots are sorted by choosiestFirst. aim gives a slot its target, and the target its load.
func assignTargets(slots []*slot, setTarget func(*slot, *peer)) {
	for len(slots) > 0 {
		n := sort.Search(len(slots), func(i int) bool { return slots[i].class != slots[0].class })
		spreadClass(slots[:n], setTarget)
		slots = slots[n:]
	}
}

// spreadClass gives the slots of one class to those who may have them.
func spreadClass(slots []*slot, setTarget func(*slot, *peer)) {
	var sum int64
	for _, s := range slots {
		sum += int64(s.weight)
	}
	shares := make([]share, len(slots[0].class.preferred))
	for i, p := range slots[0].class.preferred {
		shares[i] = share{peer: p, load: p.load, room: p.Room()}
	}
	fillQuotas(shares, sum)
	for _, s := range slots {
		w := int64(s.weight)
		var best *share
		var rank uint64
		for i := range shares {
			sh := &shares[i]
			if sh.quota <= (w-1)/2 || sh.peer.load+w > sh.room {
				continue
			}
			if r := rendezvous(s, sh.peer); best == nil || r > rank {
				best, rank = sh, r
			}
		}
		if best != nil {
			best.quota -= w
			setTarget(s, best.peer)
		} else if p := bestTarget(s); p != nil { // the quotas are used up by rounding, but there is room
			setTarget(s, p)
		}
	}
}

// share is what a node has of a load and what it is to have.
type share struct {
	peer  *peer
	load  int64
	room  int64 // the most that it can bear
	home  int64 // what it would have if everybody were given back what they had before they left
	lent  int64 // the part of load that is elsewhere on trial; negative: it has more than load
	quota int64
}

// steps is how many levels there are to a unit of load by weight: so many that no step raises a node by more than 1.
const levelsPerUnit = MaxWeight

// maxLoad returns what the node can get to when k more is shared out.
func (sh *share) maxLoad(k int64) int64 { return min(sh.room, sh.load+k) }

// riseTo returns by how much a node is to rise for its load by weight to reach a level, when k is shared out.
func (sh *share) riseTo(level, k int64) int64 {
	reach := sh.maxLoad(k)
	if level <= reach*levelsPerUnit/sh.peer.Weight { // else it is reached, and the product below might overflow
		reach = min(reach, level*sh.peer.Weight/levelsPerUnit)
	}
	return max(0, reach-sh.load)
}

// highestLevel returns the highest level to which the nodes can rise with k more in all.
func highestLevel(shares []share, k int64) int64 {
	top := 1
	for i := range shares {
		top = max(top, int((shares[i].maxLoad(k)+1)*levelsPerUnit/shares[i].peer.Weight)+1)
	}
	return int64(sort.Search(top, func(l int) bool {
		var sum int64
		for i := range shares {
			sum += shares[i].riseTo(int64(l)+1, k)
		}
		return sum > k
	}))
}

// fillQuotas sets quotas that sum up to k, or to all the room there is, and bring the loads to one level as far as that is
// possible by adding. What rounding leaves over goes, one each, to those whom the next step of the level would raise;
// who is above the level already counts for its zone.
func fillQuotas(shares []share, k int64) {
	level, left := highestLevel(shares, k), k
	for i := range shares {
		shares[i].quota = shares[i].riseTo(level, k)
		left -= shares[i].quota
	}
	var spare leftovers
	for i := range shares {
		switch sh := &shares[i]; {
		case sh.riseTo(level+1, k) > sh.quota:
			spare.addCandidate(sh, false)
		case (sh.load*levelsPerUnit-1)/sh.peer.Weight >= level:
			spare.addSatisfied(sh)
		}
	}
	spare.distribute(left)
}

// divideLoad sets the quotas of nodes that are to share all their load by weight, within their room. What rounding leaves
// over goes, one each, over the zones, and within a zone first to those that have more than their part already, so that
// nothing moves for it. Before those come who would have more if everybody were given back what they had: else some of
// that would have to stay where it is, and move again and again, as nodes are restarted one after the other.
//
// Who has more than its part is decided by the part rounded down. The quota grows while this goes on, and by it two
// pairs of nodes would hand the same resources to and fro for ever.
func divideLoad(shares []share) {
	var all int64
	empty := slices.Clone(shares)
	for i := range shares {
		all += shares[i].load
		empty[i].load = 0
	}
	level, left := highestLevel(empty, all), all
	for i := range shares {
		shares[i].quota = empty[i].riseTo(level, all)
		empty[i].quota = shares[i].quota
		left -= shares[i].quota
	}
	var spare leftovers
	for _, atHome := range []bool{true, false} {
		for i := range shares {
			sh, floor := &shares[i], empty[i].quota
			if sh.home > floor == atHome && empty[i].riseTo(level+1, all) > floor {
				spare.addCandidate(sh, atHome || sh.load > floor)
			}
		}
	}
	spare.distribute(left)
}

// zone is the nodes of one zone that may be given something. How much a zone is to bear is the sum of what its nodes
// are to, so that no node bears more for standing in a small one; what is decided by zone is who bears what doesn't
// come out even, and who of equals is next.
type zone struct {
	load   int64
	weight int64
}

// leftovers deals out the single units of load that rounding has left over.
type leftovers struct {
	zones []*zoneShare
	size  int64 // of all zones
	got   int64
}

// zoneShare is what leftovers knows of a zone.
type zoneShare struct {
	zone  *zone
	first []*share // that may have a unit, and have it in fact: giving it to them moves nothing
	other []*share // that may have one
	size  int64    // how many these are, with those that have one already
	got   int64    // how many have one
}

func (s *leftovers) zoneShareOf(of *share) *zoneShare {
	s.size++
	for _, c := range s.zones {
		if c.zone == of.peer.zone {
			c.size++
			return c
		}
	}
	c := &zoneShare{zone: of.peer.zone, size: 1}
	s.zones = append(s.zones, c)
	return c
}

// addCandidate adds a share to which a unit may be given.
func (s *leftovers) addCandidate(sh *share, first bool) {
	if c := s.zoneShareOf(sh); first {
		c.first = append(c.first, sh)
	} else {
		c.other = append(c.other, sh)
	}
}

// addSatisfied adds a share that has one more than its part already.
func (s *leftovers) addSatisfied(sh *share) {
	s.zoneShareOf(sh).got++
	s.got++
}

// distribute gives so many units out, one to a share at the most: to each zone as many as its size calls for, rounded up
// or down. Of two that could be rounded up it is the one in which nothing moves for it, then the one that is nearer to
// it, then the one named first. Within a zone it goes by the order named.
func (s *leftovers) distribute(units int64) {
	all := s.got + units
	for ; units > 0; units-- {
		var best *zoneShare
		for _, c := range s.zones {
			if len(c.first)+len(c.other) > 0 && (best == nil || s.ranksBefore(c, best, all)) {
				best = c
			}
		}
		if best == nil {
			return
		}
		best.popShare().quota++
	}
}

func (s *leftovers) ranksBefore(a, b *zoneShare, all int64) bool {
	lackA, lackB := all*a.size-s.size*a.got, all*b.size-s.size*b.got // in parts of a unit, as many as there are shares
	if a, b := s.urgency(lackA), s.urgency(lackB); a != b {
		return a > b
	}
	if a, b := len(a.first) > 0, len(b.first) > 0; a != b {
		return a
	}
	return lackA > lackB
}

// urgency tells how much a zone needs a unit: 2 when it lacks a whole one, 1 when it may be rounded up, 0 when it has
// its part.
func (s *leftovers) urgency(lack int64) int {
	switch {
	case lack >= s.size:
		return 2
	case lack > 0:
		return 1
	}
	return 0
}

// popShare chooses the next share of the zone.
func (c *zoneShare) popShare() *share {
	from := &c.other
	if len(c.first) > 0 {
		from = &c.first
	}
	sh := (*from)[0]
	*from, c.got = (*from)[1:], c.got+1
	return sh
}

// setID gives the peer its node's id.
func (p *peer) setID(id string) { p.id, p.hash, p.marker = id, xxhash.Sum64String(id), markerOf(id) }

// addLoad adds to what the node bears, and its zone with it.
func (p *peer) addLoad(weight int64) {
	p.load += weight
	if p.zone != nil {
		p.zone.load += weight
	}
}

// loadWithout is what the node bears without a resource that it may hold, or that may be targeted at it.
func (p *peer) loadWithout(s *slot) int64 {
	if s.target == p || s.holder == p {
		return p.load - int64(s.weight)
	}
	return p.load
}

// isPresent tells whether the node's key is there.
func (p *peer) isPresent() bool { return p.rev != 0 }

// isStaying tells whether what the node holds may stay with it.
func (p *peer) isStaying() bool { return p.isPresent() && !p.Leaving && !p.draining }

// acceptsWork tells whether the node may be given anything, by the version of the planner in force.
func (p *peer) acceptsWork() bool { return p.isStaying() && !p.cordoned && p.sharesPlanner }

// runsKind tells whether the node runs the kind of a class.
func (p *peer) runsKind(c *class) bool { return slices.Contains(p.Kinds, c.kind) }

// canRun tells whether the node may be given resources of a class, room apart.
func (p *peer) canRun(c *class) bool {
	return p.acceptsWork() && p.runsKind(c) && p.countLabels(c.requires) == len(c.requires)
}

// countLabels returns how many of some labels the node has.
func (p *peer) countLabels(labels map[string]string) (n int) {
	for label, value := range labels {
		if has, ok := p.label(label); ok && has == value {
			n++
		}
	}
	return n
}

// label returns a label of the node. Its zone and its id are labels without being written twice.
func (p *peer) label(name string) (string, bool) {
	switch name {
	case "node":
		return p.id, true
	case "zone":
		return p.Zone, p.Zone != ""
	}
	value, ok := p.Labels[name]
	return value, ok
}

func byID(a, b *peer) int { return cmp.Or(cmp.Compare(a.id, b.id), cmp.Compare(a.Term, b.Term)) }

// updateMembers works out anew who is there, by which rules they plan, and who may be given what.
func (v *view) updateMembers() {
	v.members = slices.SortedFunc(maps.Values(v.nodes), byID)
	v.version = v.commonPlanner()
	v.reads = commonReads(v.members)
	zones := map[string]*zone{}
	for _, p := range v.members {
		p.sharesPlanner, p.zone = slices.Contains(p.Planners, v.version), nil
		if !p.acceptsWork() {
			continue
		}
		name := ""
		if v.version >= zonesSince {
			name = p.Zone
		}
		if zones[name] == nil {
			zones[name] = &zone{}
		}
		p.zone = zones[name]
		p.zone.load, p.zone.weight = p.zone.load+p.load, p.zone.weight+p.Weight
	}
	for _, c := range v.classes {
		v.findCandidates(c)
	}
}

// commonPlanner returns the version of the planner that most nodes know, of those that this one knows, and of several
// the newest: the highest that all share, if there is one.
func (v *view) commonPlanner() (best int) {
	most := -1
	for _, version := range slices.Sorted(slices.Values(v.planners)) {
		n := 0
		for _, p := range v.members {
			if slices.Contains(p.Planners, version) {
				n++
			}
		}
		if n >= most {
			best, most = version, n
		}
	}
	return best
}

// allPlanAlike tells whether all nodes know the version of the planner in force. While they don't, this node chooses
// targets only among those who do, and moves nothing.
func (v *view) allPlanAlike() bool {
	for _, p := range v.members {
		if !p.sharesPlanner {
			return false
		}
	}
	return true
}

// findCandidates finds which nodes may be given resources of a class, and which of them it prefers.
func (v *view) findCandidates(c *class) {
	c.candidates, c.preferred = nil, nil
	most := 0
	for _, p := range v.members {
		if !p.canRun(c) {
			continue
		}
		c.candidates = append(c.candidates, p)
		n := p.countLabels(c.prefers)
		if n > most {
			c.preferred, most = nil, n
		}
		if n == most {
			c.preferred = append(c.preferred, p)
		}
	}
	if v.version < zonesSince {
		c.preferred = c.candidates
	}
}

// prefersNode tells whether a node is among those that get resources of the class first.
func (c *class) prefersNode(p *peer) bool { return slices.Contains(c.preferred, p) }

// formatLabels writes labels in order, each behind a mark.
func formatLabels(prefix string, labels map[string]string) (text string) {
	if len(labels) == 0 {
		return "" // as of most resources, and even to sort nothing makes garbage
	}
	for _, label := range slices.Sorted(maps.Keys(labels)) {
		text += prefix + label + "=" + labels[label]
	}
	return text
}
