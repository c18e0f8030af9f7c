package cluster

import (
	"iter"
	"math"
	"slices"
	"sort"
	"strings"

	"github.com/cespare/xxhash/v2"
)

// view is this node's copy of the nodes, resources and claims at one revision, with the targets derived from them. The
// loop's goroutine owns it, and records enter only through fold and foldResponse. Work is proportional to the changes:
// each slot is on one list, according to what it needs next.
type view struct {
	self    string
	rev     int64   // all changes up to this revision are applied
	freshAt Instant // all changes committed before this instant are applied

	leader      uint64  // the newest Batch.Leader
	leaderSince Instant // when that leader was first seen

	outageEndedAt Instant // when the store last responded after a silence of minStaleAge, or after a lost term

	slots          map[Key]*slot
	index          slotIndex         // the same slots in key order
	specs          specCache         // the specs of some slots
	nodes          map[string]*peer  // present nodes, by id
	terms          map[TermID]*peer  // present nodes, and gone ones that still have claims
	members        []*peer           // present nodes, sorted by id
	cordons        map[string]cordon // by node
	classes        map[string]*class
	planners       []int           // planner versions that this node supports
	version        int             // the planner version in use
	addresses      *[]string       // of the members that have one; copy-on-write
	leases         map[LeaseID]int // number of claims on each lease
	claimsByOrigin map[uint16]int  // number of claims that name each origin, by its marker
	kinds          map[string]*internedKind

	resources int
	weights   map[int16]int // number of resources of each weight

	paused      slotList // unclaimed, because the spec is paused
	invalid     slotList // unclaimed, because the spec can't be parsed
	coolingDown slotList // unclaimed, and not to be bid for until notBefore; the resource may be removed
	notBefore   map[*slot]Instant
	released    map[*slot]bool // slots whose claim is marked as released and about to be deleted
	ended       endedTerms
	revoked     revocationWait

	listing listing
	// the claim's lease according to the watch, while a response has delivered a newer record
	leaseByWatch map[*slot]LeaseID
	unusable     map[string]unusableKey
	newMalformed []malformedRecord
	events       []Event

	targetsStale bool // all targets must be recomputed
	roomFreed    bool // capacity was freed that a resource may be waiting for
	bids         bidState
	balance      balanceState
}

// slot holds the planning data of one resource and its claim. It is removed when neither exists. Its size of 144 bytes
// matters, because every node has a slot for every resource in the cluster.
type slot struct {
	key           Key
	hash          uint64
	rev           int64   // mod revision of the resource; 0: it doesn't exist
	claimRev      int64   // revision of the newest record of the claim, put or deletion, from the watch or a response
	lease         LeaseID // the claim's lease in that record; 0: none
	class         *class  // nil until the resource has been seen
	holder        *peer   // according to the watch only; nil: unclaimed
	target        *peer   // the node that should claim or receive it; nil: it is assigned, or no node can take it
	unheldSince   Instant // when it was first seen without a live holder; 0: it has one
	lost          *loss   // how it lost its last runner; nil: it has one, never had one, or lost it at unheldSince
	staleClaimRev int64   // revision of a claim key whose term is over, which a bid may overwrite; 0: none

	list       *slotList // holder.held, target.toClaim, class.pending, or one of the view's lists
	prev, next *slot

	weight     int16
	origin     uint16 // marker of the node that handed it off while leaving and gets it back first; 0: none
	paused     bool
	invalid    bool  // no valid spec has been seen; after a valid one, its fields stay in effect instead
	bidPending bool  // this node's bid is in flight, or its response is ahead of the view; set by the loop
	listed     uint8 // listedClaim and listedResource flags for the current listing
}

// specCache holds the newest specs of resources that this node may take over, up to specCacheBytes. Reading them again
// would be a third of the store's work in a takeover.
type specCache struct {
	specs map[*slot]string
	bytes int
}

const (
	specCacheBytes    = 4 << 20 // limit on the total size
	specCacheOverhead = 48      // bytes per entry in addition to the spec
)

// store replaces the cached spec of s. An empty spec, as from a deletion, or one that doesn't fit only removes the old
// entry.
func (c *specCache) store(s *slot, spec []byte) {
	c.remove(s)
	if len(spec) == 0 || c.bytes+len(spec)+specCacheOverhead > specCacheBytes {
		return
	}
	if c.specs == nil {
		c.specs = map[*slot]string{}
	}
	c.specs[s] = string(spec)
	c.bytes += len(spec) + specCacheOverhead
}

// remove deletes and returns the cached spec of s.
func (c *specCache) remove(s *slot) (spec string, kept bool) {
	if spec, kept = c.specs[s]; kept {
		delete(c.specs, s)
		c.bytes -= len(spec) + specCacheOverhead
	}
	if c.bytes == 0 {
		c.specs = nil // a map never shrinks
	}
	return spec, kept
}

// peer is one term of a node, as the view sees it. A node that rejoins is a new peer, and its earlier claims stay with
// the old one.
type peer struct {
	id            string
	Node                   // the newest record; only ID and Term if the peer is known only from a claim
	hash          uint64   // of id
	marker        uint16   // short hash of id, used as slot.origin
	zone          *zone    // nil if the node doesn't accept work
	sharesPlanner bool     // it supports the planner version in use
	rev           int64    // mod revision of nodes/<id>, which guards hand-offs; 0: the node is gone
	cordoned      bool     // an operator has barred it from receiving resources
	draining      bool     // it must also hand off the resources that it holds
	crashLooping  bool     // rebalancing gives it no resources until it has lasted longer
	load          int64    // weight of the resources that it holds or is the target of
	lent          int64    // net weight that it has handed off in trials since view.startExactBalance
	targets       int      // number of unassigned resources targeted at it
	activeHeld    int      // number of active resources that it holds
	onIntake      int      // number of claims on its current intake lease
	intakeGoneRev int64    // value of rev when its intake lease was found gone; no hand-offs while they are equal
	guests        int      // number of its resources that have an origin
	held          slotList // slots claimed on its leases
	toClaim       slotList // unclaimed slots that it is the target of

	byClass      map[*class]int64 // weight held, by class
	goneAt       Instant          // when it was first seen to be gone
	lastAliveAt  Instant          // when its runners were last known to run; 0: unknown
	waitingSince Instant          // when toClaim last became non-empty
	claimedAt    Instant          // when it was last seen to claim a free resource
	lateSince    Instant          // when it was found to be late; 0: it has claimed something since
	excusedUntil Instant          // until when an outage of the store may explain the end of its term
}

// internedKind is the single copy of a kind's name that all slots of the kind share. A substring of a record's path
// would retain the whole path.
type internedKind struct {
	name  string
	slots int
}

// class groups the resources with the same placement constraints: kind, required labels and preferred labels.
type class struct {
	name       string // kind, then the sorted requirements and preferences; the sort key of classes
	kind       string
	requires   map[string]string
	prefers    map[string]string
	resources  int      // number of existing resources
	candidates []*peer  // nodes that may receive them, ignoring capacity, sorted by id
	preferred  []*peer  // the candidates with the most preferred labels; the others get only the overflow
	pending    slotList // unclaimed slots that no node can take
}

// newView returns an empty view for the node self, or for a Snapshot if self is empty.
func newView(self string) *view {
	return &view{
		self:           self,
		planners:       planners,
		version:        slices.Max(planners),
		slots:          map[Key]*slot{},
		nodes:          map[string]*peer{},
		terms:          map[TermID]*peer{},
		cordons:        map[string]cordon{},
		classes:        map[string]*class{},
		leases:         map[LeaseID]int{},
		claimsByOrigin: map[uint16]int{},
		weights:        map[int16]int{},
		kinds:          map[string]*internedKind{},
		notBefore:      map[*slot]Instant{},
		released:       map[*slot]bool{},
		ended:          endedTerms{terms: map[TermID]endedTerm{}, keys: map[string]int64{}},
		revoked:        revocationWait{leases: map[LeaseID]Instant{}},
		leaseByWatch:   map[*slot]LeaseID{},
		unusable:       map[string]unusableKey{},
		balance:        balanceState{moving: map[*slot]*peer{}, movedAt: map[*slot]Instant{}, excluded: map[*slot][]*peer{}},
	}
}

// peer returns the current term of a node, or nil if the node is not present.
func (v *view) peer(id string) *peer { return v.nodes[id] }

// addSlot creates the slot for k.
func (v *view) addSlot(k Key) *slot {
	of := v.kinds[k.Kind]
	if of == nil {
		of = &internedKind{name: strings.Clone(k.Kind)}
		v.kinds[of.name] = of
	}
	of.slots++
	k = Key{Kind: of.name, ID: strings.Clone(k.ID)}
	s := &slot{key: k, hash: xxhash.Sum64String(k.String()), weight: 1}
	v.slots[k] = s
	v.index.add(s)
	return s
}

// removeSlot deletes s from the view's map and index.
func (v *view) removeSlot(s *slot) {
	delete(v.slots, s.key)
	v.index.remove(s)
	of := v.kinds[s.key.Kind]
	of.slots--
	if of.slots == 0 {
		delete(v.kinds, of.name)
	}
}

// class returns the canonical class for a kind and its required and preferred labels, creating it if necessary.
func (v *view) class(kind string, requires, prefers map[string]string) *class {
	name := kind + formatLabels(" ", requires) + formatLabels(" ~", prefers)
	c := v.classes[name]
	if c == nil {
		c = &class{name: name, kind: kind, requires: requires, prefers: prefers}
		v.updateCandidates(c)
		v.classes[name] = c
	}
	return c
}

// isEligible reports whether p may receive s and has capacity for it.
func (v *view) isEligible(s *slot, p *peer) bool {
	return s.class != nil && p.canRun(s.class) && p.loadWithout(s)+int64(s.weight) <= p.Room()
}

// leasesOf returns the leases of a term that have claims on them.
func (v *view) leasesOf(t TermID) []LeaseID {
	var ids []LeaseID
	for id := range v.leases {
		if id.Term() == t {
			ids = append(ids, id)
		}
	}
	return ids
}

// isPlanned reports whether the plan is current: every unassigned resource that can have a target has one.
func (v *view) isPlanned(now Instant) bool {
	return v.listing.done && !v.targetsStale && now >= v.bids.settledAt
}

// exists reports whether the resource's spec exists, as opposed to only a claim.
func (s *slot) exists() bool { return s.rev != 0 }

// isActive reports whether the resource should have a holder: it exists, is not paused and has a valid spec.
func (s *slot) isActive() bool { return s.exists() && !s.paused && !s.invalid }

// isUnassigned reports whether the resource is active and needs a target, because no staying node holds it.
func (s *slot) isUnassigned() bool { return s.isActive() && (s.holder == nil || !s.holder.isStaying()) }

// isUnheld reports whether no live node holds the resource. A leaving node still counts as a holder.
func (s *slot) isUnheld() bool { return s.holder == nil || !s.holder.isPresent() }

// countLoad adds the slot's weight, multiplied by sign (+1 or -1), to the loads of its holder and its target.
func (v *view) countLoad(s *slot, sign int64) {
	w := sign * int64(s.weight)
	if s.target != nil {
		s.target.addLoad(w)
	}
	p := s.holder
	if p == nil {
		return
	}
	p.addLoad(w)
	if s.isActive() {
		p.activeHeld += int(sign)
	}
	p.byClass[s.class] += w
	if p.byClass[s.class] == 0 {
		delete(p.byClass, s.class)
	}
}

// updateSlot recomputes the target and list of s after a change. A target is retained for as long as it is valid, so
// that the progress of one node doesn't change the targets of others.
func (v *view) updateSlot(s *slot, st foldContext) {
	if t := s.target; t != nil && !(s.isUnassigned() && t.canRun(s.class) && t.load <= t.Room()) {
		v.setTarget(s, nil)
		v.roomFreed = v.roomFreed || t != s.holder
	}
	if s.target == nil && s.isUnassigned() && st.isOrdered() {
		v.setTarget(s, bestTarget(s))
	}
	v.placeInList(s, st.now)
}

// setTarget changes the target of s and moves its weight between the targets' loads.
func (v *view) setTarget(s *slot, to *peer) {
	if s.target != nil {
		s.target.addLoad(-int64(s.weight))
		s.target.targets--
	}
	s.target = to
	if to != nil {
		to.addLoad(int64(s.weight))
		to.targets++
	}
}

// placeInList moves s to the list that matches its state, or removes the slot if it is no longer needed.
func (v *view) placeInList(s *slot, now Instant) {
	switch {
	case !s.isUnheld():
		s.unheldSince = 0
	case s.unheldSince == 0:
		s.unheldSince = now
	}
	coolingDown := v.notBefore[s] > now
	if !coolingDown {
		delete(v.notBefore, s)
	}
	var l *slotList
	switch {
	case s.holder != nil:
		l = &s.holder.held
	case !s.exists() && !coolingDown:
		s.removeFromList()
		v.removeIfEmpty(s)
		return
	case s.invalid:
		l = &v.invalid
	case s.paused:
		l = &v.paused
	case coolingDown:
		l = &v.coolingDown
	case s.target == nil:
		l = &s.class.pending
	default:
		l = &s.target.toClaim
		if l.n == 0 {
			s.target.waitingSince = now
		}
	}
	if s.list != l {
		l.push(s)
	}
}

// removeIfEmpty removes a slot that has neither a resource nor a claim. It waits while a bid is pending or a response
// is ahead of the watch, so that an older claim record that is still to arrive doesn't appear new.
func (v *view) removeIfEmpty(s *slot) {
	_, ahead := v.leaseByWatch[s]
	if s.exists() || s.holder != nil || s.staleClaimRev != 0 || s.list == &v.coolingDown || s.bidPending || ahead {
		return
	}
	v.removeSlot(s)
	delete(v.balance.movedAt, s)
	delete(v.balance.excluded, s)
}

// unassignedSlots yields every unassigned slot, in no particular order.
func (v *view) unassignedSlots() iter.Seq[*slot] {
	return func(yield func(*slot) bool) {
		lists := []*slotList{&v.coolingDown}
		for _, c := range v.classes {
			lists = append(lists, &c.pending)
		}
		for _, p := range v.terms {
			lists = append(lists, &p.toClaim)
			if !p.isStaying() {
				lists = append(lists, &p.held)
			}
		}
		for _, l := range lists {
			for s := range l.all() {
				if s.isUnassigned() && !yield(s) {
					return
				}
			}
		}
	}
}

// unassignedCount returns the number of unassigned slots without visiting them. All slots that are cooling down count
// as unassigned.
func (v *view) unassignedCount() int {
	n := v.coolingDown.n
	for _, c := range v.classes {
		n += c.pending.n
	}
	for _, p := range v.terms {
		n += p.toClaim.n
		if !p.isStaying() {
			n += p.activeHeld
		}
	}
	return n
}

// slotList is an intrusive, doubly linked FIFO list of slots. A slot is on at most one list.
type slotList struct {
	first, last *slot
	n           int
	floor       Instant // lower bound on the slots' unheldSince
}

// push appends s, removing it from its current list.
func (l *slotList) push(s *slot) {
	s.removeFromList()
	s.list, s.prev = l, l.last
	if l.last == nil {
		l.first = s
	} else {
		l.last.next = s
	}
	l.last = s
	if l.n == 0 || s.unheldSince < l.floor {
		l.floor = s.unheldSince
	}
	l.n++
}

// removeFromList removes s from its current list, if any.
func (s *slot) removeFromList() {
	l := s.list
	if l == nil {
		return
	}
	if s.prev == nil {
		l.first = s.next
	} else {
		s.prev.next = s.next
	}
	if s.next == nil {
		l.last = s.prev
	} else {
		s.next.prev = s.prev
	}
	s.list, s.prev, s.next = nil, nil, nil
	l.n--
}

// all yields the slots in order. The caller may move the current slot to another list.
func (l *slotList) all() iter.Seq[*slot] {
	return func(yield func(*slot) bool) {
		for s := l.first; s != nil; {
			next := s.next
			if !yield(s) {
				return
			}
			s = next
		}
	}
}

// sortByKey sorts the list by key.
func (l *slotList) sortByKey() {
	for _, s := range slices.SortedFunc(l.all(), func(a, b *slot) int { return a.key.Compare(b.key) }) {
		l.push(s)
	}
}

// oldest returns the earliest unheldSince of the list's slots. It stops at the first slot that reaches floor, so a
// million slots of the same age cost one step.
func (l *slotList) oldest() Instant {
	least := Instant(math.MaxInt64)
	for s := range l.all() {
		least = min(least, s.unheldSince)
		if least <= l.floor {
			break
		}
	}
	l.floor = least
	return least
}

// slotIndex holds the slots in key order, in chunks of a few hundred. An insertion or removal copies at most a few
// kilobytes, and a page is found by binary search.
type slotIndex struct {
	chunks [][]*slot // none is empty
}

// maxChunkLen is the maximum length of a chunk: 4 KiB of pointers.
const maxChunkLen = 512

// find returns the chunk in which k lies or belongs, and the position in it of the first slot whose key is not less
// than k.
func (x *slotIndex) find(k Key) (chunk, place int) {
	chunk = max(0, sort.Search(len(x.chunks), func(i int) bool { return x.chunks[i][0].key.Compare(k) > 0 })-1)
	if chunk == len(x.chunks) {
		return chunk, 0
	}
	of := x.chunks[chunk]
	return chunk, sort.Search(len(of), func(i int) bool { return of[i].key.Compare(k) >= 0 })
}

// add inserts a slot whose key is not in the index yet, splitting a full chunk.
func (x *slotIndex) add(s *slot) {
	at, place := x.find(s.key)
	switch {
	case at == len(x.chunks):
		x.chunks = append(x.chunks, []*slot{s})
		return
	case len(x.chunks[at]) < maxChunkLen:
	case at == len(x.chunks)-1 && place == maxChunkLen: // listings arrive in key order, so leave the full chunk as it is
		x.chunks = append(x.chunks, append(make([]*slot, 0, maxChunkLen), s))
		return
	default:
		of := x.chunks[at]
		rest := append(make([]*slot, 0, maxChunkLen), of[maxChunkLen/2:]...)
		clear(of[maxChunkLen/2:])
		x.chunks[at] = of[:maxChunkLen/2]
		x.chunks = slices.Insert(x.chunks, at+1, rest)
		at, place = x.find(s.key)
	}
	x.chunks[at] = slices.Insert(x.chunks[at], place, s)
}

// remove deletes s from the index.
func (x *slotIndex) remove(s *slot) {
	at, place := x.find(s.key)
	x.chunks[at] = slices.Delete(x.chunks[at], place, place+1)
	x.mergeChunks(at)
	x.mergeChunks(at - 1)
}

// mergeChunks merges the chunk at index at with the next one if both are short, or drops it if it is empty, to release
// memory.
func (x *slotIndex) mergeChunks(at int) {
	switch {
	case at < 0:
	case at+1 < len(x.chunks) && len(x.chunks[at])+len(x.chunks[at+1]) <= maxChunkLen/2:
		x.chunks[at] = append(x.chunks[at], x.chunks[at+1]...)
		x.chunks = slices.Delete(x.chunks, at+1, at+2)
	case len(x.chunks[at]) == 0:
		x.chunks = slices.Delete(x.chunks, at, at+1)
	}
}

// after yields the slots whose keys are greater than k, in order.
func (x *slotIndex) after(k Key) iter.Seq[*slot] {
	return func(yield func(*slot) bool) {
		at, place := x.find(k)
		for ; at < len(x.chunks); at, place = at+1, 0 {
			for _, s := range x.chunks[at][place:] {
				if s.key != k && !yield(s) {
					return
				}
			}
		}
	}
}

// page returns up to limit slots whose keys are greater than after, in order. An empty kind selects all kinds.
func (v *view) page(kind string, after Key, limit int) []*slot {
	if first := (Key{Kind: kind}); after.Compare(first) < 0 {
		after = first
	}
	var page []*slot
	for s := range v.index.after(after) {
		if len(page) == limit || kind != "" && s.key.Kind != kind {
			break
		}
		page = append(page, s)
	}
	return page
}
