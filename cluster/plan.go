package cluster

import (
	"cmp"
	"maps"
	"slices"
	"sort"

	"github.com/cespare/xxhash/v2"
)

// planners lists the planner versions that this node supports. A version covers the rules in this file, including every
// constant. Nodes agree on targets only if they use the same version, so any change that affects a target needs a new
// one. The previous version stays for one release, for rolling upgrades.
var planners = []int{2}

// bestTarget returns the target for a resource that has just become unassigned, or nil if no candidate has capacity.
// Preferred nodes come before all others. Among them it picks the node with the least load for its weight, then the
// zone with the least load for its weight, and then the first by rendezvous hash, so that equal nodes get equal shares.
func bestTarget(s *slot) *peer {
	p := lightestOf(s, s.class.preferred)
	if p == nil && len(s.class.preferred) < len(s.class.candidates) {
		p = lightestOf(s, s.class.candidates)
	}
	return p
}

// lightestOf returns the least loaded of the given nodes that has capacity for s, or nil.
func lightestOf(s *slot, candidates []*peer) *peer {
	var best *peer
	for _, p := range candidates {
		if p.load+int64(s.weight) <= p.Room() && (best == nil || isLighter(s, p, best)) {
			best = p
		}
	}
	return best
}

// isLighter reports whether a is a better target for s than b: by weighted load including s, then by the zone's
// weighted load, and then by rendezvous hash.
func isLighter(s *slot, a, b *peer) bool {
	w := int64(s.weight)
	if c := cmp.Compare((a.load+w)*b.Weight, (b.load+w)*a.Weight); c != 0 {
		return c < 0
	}
	if a.zone != b.zone {
		// Comparing at half a unit gives zones of all sizes proportional shares (Webster's method, 1832).
		if c := cmp.Compare((2*a.zone.load+w)*b.zone.weight, (2*b.zone.load+w)*a.zone.weight); c != 0 {
			return c < 0
		}
	}
	return rendezvous(s, a) > rendezvous(s, b)
}

// rendezvous returns the score of p for s by highest random weight hashing (Thaler and Ravishankar, 1998). It mixes the
// xxhashes of both as splitmix64 does. Weaker hashes of short ids gave all resources to one of three nodes.
func rendezvous(s *slot, p *peer) uint64 {
	x := s.hash ^ p.hash
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// sortEntry is a slot with a copy of its sort keys, for memory locality. Sorting a million slots through pointers would
// take ten times as long.
type sortEntry struct {
	class  *class
	hash   uint64
	weight int16
	slot   *slot
}

// heaviestFirst orders slots deterministically by descending weight, since light ones fit anywhere.
func heaviestFirst(a, b sortEntry) int {
	switch {
	case a.weight != b.weight:
		return cmp.Compare(b.weight, a.weight)
	case a.hash != b.hash:
		return cmp.Compare(a.hash, b.hash)
	}
	return a.slot.key.Compare(b.slot.key)
}

// mostConstrainedFirst is the order for assigning targets: classes with the fewest preferred nodes first, and within a
// class by heaviestFirst.
func mostConstrainedFirst(a, b sortEntry) int {
	if a.class != b.class {
		return cmp.Or(cmp.Compare(len(a.class.preferred), len(b.class.preferred)), cmp.Compare(a.class.name, b.class.name))
	}
	return heaviestFirst(a, b)
}

// sortSlots sorts slots by compare, which is heaviestFirst or mostConstrainedFirst.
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

// assignTargets chooses targets for unassigned slots that have none. The result depends only on the slots and the
// peers' loads, not on history. Each class gets quotas that bring the loads of its nodes to one level, and rendezvous
// hashing assigns the slots within these quotas. Replanning after part of a plan was executed gives the same targets
// for the rest, unless classes overlap. Choosing a node for one slot at a time would change half of the targets each
// time.
//
// slots must be sorted by mostConstrainedFirst. setTarget must set a slot's target and add its weight to the target's
// load.
func assignTargets(slots []*slot, setTarget func(*slot, *peer)) {
	for len(slots) > 0 {
		n := sort.Search(len(slots), func(i int) bool { return slots[i].class != slots[0].class })
		spreadClass(slots[:n], setTarget)
		slots = slots[n:]
	}
}

// spreadClass assigns targets to slots that all have the same class.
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
		} else if p := bestTarget(s); p != nil { // rounding has used up the quotas, but there is capacity
			setTarget(s, p)
		}
	}
}

// share holds a node's current load and its computed quota.
type share struct {
	peer  *peer
	load  int64
	room  int64 // the node's capacity
	home  int64 // the load if every resource returned to its origin
	lent  int64 // the amount of load that trials have moved away; negative if they moved more here
	quota int64
}

// levelsPerUnit is the number of levels per unit of weighted load. It is large enough that one level raises no node's
// load by more than 1.
const levelsPerUnit = MaxWeight

// maxLoad returns the highest load that the node can reach when k more units are distributed.
func (sh *share) maxLoad(k int64) int64 { return min(sh.room, sh.load+k) }

// riseTo returns how much load the node needs to reach the given level of weighted load, when k units are distributed.
func (sh *share) riseTo(level, k int64) int64 {
	reach := sh.maxLoad(k)
	if level <= reach*levelsPerUnit/sh.peer.Weight { // otherwise maxLoad is the limit, and the product below might overflow
		reach = min(reach, level*sh.peer.Weight/levelsPerUnit)
	}
	return max(0, reach-sh.load)
}

// highestLevel returns the highest level that the nodes can reach with k more units in total.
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

// fillQuotas sets quotas of additional load that sum to k, or to the total free capacity, and level the loads as far as
// adding can. Units left by rounding go, one each, to the nodes that the next level would raise. A node already above
// the level counts as having received one for its zone.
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

// divideLoad sets quotas that divide the nodes' total load by weight, within their capacities. Units left by rounding
// are spread over the zones, one per node. Within a zone they go first to nodes whose home load exceeds their share;
// otherwise resources could not return to their origin and would move repeatedly in a rolling restart. Next come nodes
// whose load already exceeds their share, so that nothing has to move.
//
// Both comparisons use the share rounded down. The quota grows during distribution, and comparing with it would make
// two pairs of nodes exchange the same resources forever.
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

// zone sums the load and weight of one zone's nodes that accept work. A zone's share is the sum of its nodes' shares,
// so a node in a small zone gets no extra load. Zones only decide rounding remainders and ties.
type zone struct {
	load   int64
	weight int64
}

// leftovers distributes the single units of load that rounding has left over.
type leftovers struct {
	zones []*zoneShare
	size  int64 // sum of the zones' sizes
	got   int64
}

// zoneShare is one zone's state in leftovers.
type zoneShare struct {
	zone  *zone
	first []*share // candidates that already hold the extra unit, so that giving it to them moves nothing
	other []*share // the other candidates
	size  int64    // number of candidates, plus the nodes that already have a unit
	got   int64    // number of nodes that have a unit
}

// zoneShareOf counts a share in the size of its zone and returns that zone's state, creating it if necessary.
func (l *leftovers) zoneShareOf(of *share) *zoneShare {
	l.size++
	for _, c := range l.zones {
		if c.zone == of.peer.zone {
			c.size++
			return c
		}
	}
	c := &zoneShare{zone: of.peer.zone, size: 1}
	l.zones = append(l.zones, c)
	return c
}

// addCandidate adds a share that may receive a unit, with priority if first is set.
func (l *leftovers) addCandidate(sh *share, first bool) {
	if c := l.zoneShareOf(sh); first {
		c.first = append(c.first, sh)
	} else {
		c.other = append(c.other, sh)
	}
}

// addSatisfied adds a share that already has an extra unit.
func (l *leftovers) addSatisfied(sh *share) {
	l.zoneShareOf(sh).got++
	l.got++
}

// distribute adds the given number of units to the candidates' quotas, at most one each. Every zone gets a number
// proportional to its size, rounded up or down. Within a zone, candidates are served in the order in which they were
// added.
func (l *leftovers) distribute(units int64) {
	all := l.got + units
	for ; units > 0; units-- {
		var best *zoneShare
		for _, c := range l.zones {
			if len(c.first)+len(c.other) > 0 && (best == nil || l.ranksBefore(c, best, all)) {
				best = c
			}
		}
		if best == nil {
			return
		}
		best.popShare().quota++
	}
}

// ranksBefore reports whether zone a should get the next unit before b, when all units are distributed in total. It
// compares urgency, then whether the unit would need no move, and then the deficit.
func (l *leftovers) ranksBefore(a, b *zoneShare, all int64) bool {
	lackA, lackB := all*a.size-l.size*a.got, all*b.size-l.size*b.got // in units of 1/s.size
	if a, b := l.urgency(lackA), l.urgency(lackB); a != b {
		return a > b
	}
	if a, b := len(a.first) > 0, len(b.first) > 0; a != b {
		return a
	}
	return lackA > lackB
}

// urgency classifies a zone's deficit: 2 if it lacks a whole unit, 1 if its share may be rounded up, and 0 if it has
// its share.
func (l *leftovers) urgency(deficit int64) int {
	switch {
	case deficit >= l.size:
		return 2
	case deficit > 0:
		return 1
	}
	return 0
}

// popShare removes and returns the zone's next candidate, and counts its unit.
func (s *zoneShare) popShare() *share {
	from := &s.other
	if len(s.first) > 0 {
		from = &s.first
	}
	sh := (*from)[0]
	*from, s.got = (*from)[1:], s.got+1
	return sh
}

// setID sets the peer's id and the hashes derived from it.
func (p *peer) setID(id string) { p.id, p.hash, p.marker = id, xxhash.Sum64String(id), markerOf(id) }

// addLoad adds weight to the load of the node and of its zone.
func (p *peer) addLoad(weight int64) {
	p.load += weight
	if p.zone != nil {
		p.zone.load += weight
	}
}

// loadWithout returns the node's load excluding s, which it may hold or be the target of.
func (p *peer) loadWithout(s *slot) int64 {
	if s.target == p || s.holder == p {
		return p.load - int64(s.weight)
	}
	return p.load
}

// isPresent reports whether the node's key exists and its term is not over.
func (p *peer) isPresent() bool { return p.rev != 0 }

// isStaying reports whether the node retains its resources: it is present, and neither leaving nor draining.
func (p *peer) isStaying() bool { return p.isPresent() && !p.Leaving && !p.draining }

// acceptsWork reports whether the node may receive resources: it is staying, not cordoned, and supports the planner
// version in use.
func (p *peer) acceptsWork() bool { return p.isStaying() && !p.cordoned && p.sharesPlanner }

// runsKind reports whether the node has a runner for the kind of c.
func (p *peer) runsKind(c *class) bool { return slices.Contains(p.Kinds, c.kind) }

// canRun reports whether the node may receive resources of c, ignoring capacity.
func (p *peer) canRun(c *class) bool {
	return p.acceptsWork() && p.runsKind(c) && p.countLabels(c.requires) == len(c.requires)
}

// countLabels returns how many of the given labels the node has with the same value.
func (p *peer) countLabels(labels map[string]string) (n int) {
	for label, value := range labels {
		if has, ok := p.label(label); ok && has == value {
			n++
		}
	}
	return n
}

// label returns the value of one of the node's labels. The labels "node" and "zone" are implicit.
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

// updateMembers recomputes everything that depends on the membership: the sorted members, the planner version, the
// zones and each class's candidates.
func (v *view) updateMembers() {
	v.members = slices.SortedFunc(maps.Values(v.nodes), byID)
	v.version = v.commonPlanner()
	v.addresses = new([]string)
	zones := map[string]*zone{}
	for _, p := range v.members {
		if p.Address != "" {
			*v.addresses = append(*v.addresses, p.Address)
		}
		p.sharesPlanner, p.zone = slices.Contains(p.Planners, v.version), nil
		if !p.acceptsWork() {
			continue
		}
		if zones[p.Zone] == nil {
			zones[p.Zone] = &zone{}
		}
		p.zone = zones[p.Zone]
		p.zone.load, p.zone.weight = p.zone.load+p.load, p.zone.weight+p.Weight
	}
	for _, c := range v.classes {
		v.updateCandidates(c)
	}
}

// commonPlanner returns the planner version that the most nodes support, among those that this node supports. Ties go
// to the newest.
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

// allPlanAlike reports whether all nodes support the planner version in use. While they don't, this node picks targets
// only among those that do, and doesn't rebalance.
func (v *view) allPlanAlike() bool {
	for _, p := range v.members {
		if !p.sharesPlanner {
			return false
		}
	}
	return true
}

// updateCandidates recomputes c.candidates and c.preferred.
func (v *view) updateCandidates(c *class) {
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
}

// prefersNode reports whether p is one of the class's preferred nodes.
func (c *class) prefersNode(p *peer) bool { return slices.Contains(c.preferred, p) }

// formatLabels returns the labels as sorted name=value pairs, each preceded by prefix.
func formatLabels(prefix string, labels map[string]string) (text string) {
	if len(labels) == 0 {
		return "" // the common case; even sorting an empty map allocates
	}
	for _, label := range slices.Sorted(maps.Keys(labels)) {
		text += prefix + label + "=" + labels[label]
	}
	return text
}
