package cluster

import (
	"iter"
	"math"
	"slices"
	"sort"
	"strings"

	"github.com/cespare/xxhash/v2"
)

// view is what this node knows of nodes, resources and claims as of one revision, and the targets that follow
// from it. It is owned by the loop's goroutine; fold and foldAnswer are the only ways in. Work is
// proportional to what changed: every slot is on exactly one list, so whatever is to be done next is found there.
type view struct {
	self    string
	rev     int64   // everything up to here has been folded
	freshAt Instant // and everything committed before this instant

	leader      uint64  // the newest Batch.Leader
	leaderSince Instant // when that was first seen

	slots          map[Key]*slot
	index          slotIndex         // of the same
	specs          specCache         // of some of them
	nodes          map[string]*peer  // present, by id
	terms          map[TermID]*peer  // present, or gone while claims on their leases are left
	members        []*peer           // present, in order of id
	cordons        map[string]cordon // by node
	classes        map[string]*class
	planners       []int           // versions of the planner that this node can plan by
	version        int             // the one it plans by
	reads          *[]string       // stored forms that every present node reads; replaced, never changed
	leases         map[LeaseID]int // claims on each lease
	claimsByOrigin map[uint16]int  // claims that name each origin, by its mark
	kinds          map[string]*internedKind

	resources int
	weights   map[int16]int // resources of each weight

	paused      slotList // unclaimed, because the spec says so
	invalid     slotList // unclaimed, the spec can't be read
	coolingDown slotList // unclaimed, not to be bid for before notBefore; or nothing but that is left of it
	notBefore   map[*slot]Instant
	released    map[*slot]bool // whose claims say that their runners have ended and they are about to be deleted
	ended       endedTerms

	listing      listing
	leaseByWatch map[*slot]LeaseID // the lease on which the watch last saw a claim, while an answer has told of a newer one
	unusable     map[string]unusableKey
	newMalformed []malformedRecord
	events       []Event

	targetsStale bool // all targets are to be chosen anew
	roomFreed    bool // room came free where something may be waiting for it
	bids         bidState
	balance      balanceState
}

// slot is one resource and the claim on it, as far as planning needs them. It is forgotten when neither is left.
// Its 144 bytes are counted: a node knows every resource of the cluster.
type slot struct {
	key           Key
	hash          uint64
	rev           int64   // mod revision of the resource; 0: it doesn't exist
	claimRev      int64   // mod revision of the newest claim record, by watch or answer; of a deletion, its revision
	lease         LeaseID // that the claim is on, by the same; 0: none
	class         *class  // nil until the resource has been seen
	holder        *peer   // by the watch alone; nil: unclaimed
	target        *peer   // who is to claim it or be handed it; nil: not homeless, or nobody can
	unheldSince   Instant // when it was first seen without a living holder; 0: it has one
	lost          *loss   // how it lost its last runner; nil: it has one, has had none, or lost it at since
	staleClaimRev int64   // revision of a claim that is free though it stands, since its term is over; 0: there is none

	list       *slotList // holder.held, target.wanted, class.pending, or one of the view's
	prev, next *slot

	weight     int16
	origin     uint16 // the mark of the node that handed it off as it left, and may have it back; 0: none
	paused     bool
	invalid    bool  // no spec of it that could be read has been seen; of one that was, the last good fields stay
	bidPending bool  // a bid of ours is unanswered, or its answer is ahead of the view; set by the loop
	listed     uint8 // by the listing under way: namedClaim, namedResource
}

// specCache are the newest specs of resources that may come to this node, as many as there is room for. To read them
// again would be a third of the store's work in a takeover.
type specCache struct {
	specs map[*slot]string
	bytes int
}

const (
	specCacheBytes    = 4 << 20 // bytes for all of them
	specCacheOverhead = 48      // bytes that each takes beside its text
)

// store replaces what is kept for a slot; an empty spec, as that of a deletion, leaves nothing.
func (k *specCache) store(s *slot, spec []byte) {
	k.remove(s)
	if len(spec) == 0 || k.bytes+len(spec)+specCacheOverhead > specCacheBytes {
		return
	}
	if k.specs == nil {
		k.specs = map[*slot]string{}
	}
	k.specs[s] = string(spec)
	k.bytes += len(spec) + specCacheOverhead
}

// remove returns what is kept for a slot, and keeps it no longer.
func (k *specCache) remove(s *slot) (spec string, kept bool) {
	if spec, kept = k.specs[s]; kept {
		delete(k.specs, s)
		k.bytes -= len(spec) + specCacheOverhead
	}
	if k.bytes == 0 {
		k.specs = nil // a map never shrinks
	}
	return spec, kept
}

// peer is one life of a node: a term. A node that comes back is another peer, and what its earlier life claimed
// stays with that one.
type peer struct {
	id            string
	Node                   // the newest record; of a peer that only a claim has told of, the term alone
	hash          uint64   // of id
	marker        uint16   // of id, by which a resource remembers where it came from
	zone          *zone    // of those that may be given something; nil: it may not
	sharesPlanner bool     // it can plan by the version that this node plans by
	rev           int64    // mod revision of nodes/<id>, what guards a hand-off; 0: absent, the node is gone
	cordoned      bool     // an operator says: give it nothing
	draining      bool     // and what it has is to go; else it stays
	load          int64    // weight held by it and targeted at it
	lent          int64    // weight that it has given away in trials, less what it was given so, since view.wantExact
	targets       int      // homeless resources targeted at it
	activeHeld    int      // resources held by it that somebody should hold
	onIntake      int      // claims on its present intake lease
	intakeGoneRev int64    // revision of its key at which the lease named there was found gone: nothing is put on that any more
	guests        int      // resources held by it that have an origin
	held          slotList // claims on its leases
	toClaim       slotList // unclaimed resources that it is to claim

	byClass      map[*class]int64 // weight held of each class
	goneAt       Instant          // when it was first seen to be gone
	lastAliveAt  Instant          // when its runners were last known to run; 0: unknown
	waitingSince Instant          // when it first had some of wanted
	claimedAt    Instant          // when it was last seen to claim one
	lateSince    Instant          // when it was found to be late; 0: it has claimed something since
}

// internedKind has the one copy kept of a kind's name, which all slots of that kind share: a part of a record's path would keep
// all of it.
type internedKind struct {
	name  string
	slots int
}

// class is what decides who may have a resource: its kind, and the labels that it requires and prefers.
type class struct {
	name       string // kind, then the sorted requirements and preferences: the order of classes
	kind       string
	requires   map[string]string
	prefers    map[string]string
	resources  int      // that exist
	candidates []*peer  // who may be given them, room apart, in order of id
	preferred  []*peer  // those of them with the most of the labels preferred: the others are given what these have no room for
	pending    slotList // homeless and unclaimed, and nobody can take them
}

func newView(self string) *view {
	return &view{
		self:           self,
		planners:       planners,
		version:        slices.Max(planners),
		reads:          new([]string),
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
		leaseByWatch:   map[*slot]LeaseID{},
		unusable:       map[string]unusableKey{},
		balance:        balanceState{moving: map[*slot]*peer{}, movedAt: map[*slot]Instant{}, excluded: map[*slot][]*peer{}},
	}
}

// peer returns the present life of a node, nil when the node is not there.
func (v *view) peer(id string) *peer { return v.nodes[id] }

// addSlot makes room for a resource, or a claim on one.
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

// removeSlot drops a slot.
func (v *view) removeSlot(s *slot) {
	delete(v.slots, s.key)
	v.index.remove(s)
	of := v.kinds[s.key.Kind]
	of.slots--
	if of.slots == 0 {
		delete(v.kinds, of.name)
	}
}

// class returns the one class of a kind, requirements and preferences.
func (v *view) class(kind string, requires, prefers map[string]string) *class {
	name := kind + formatLabels(" ", requires) + formatLabels(" ~", prefers)
	c := v.classes[name]
	if c == nil {
		c = &class{name: name, kind: kind, requires: requires, prefers: prefers}
		v.findCandidates(c)
		v.classes[name] = c
	}
	return c
}

// isEligible tells whether a node may be given a resource, and has room for it.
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

// isPlanned tells whether all that is homeless has been given a target, if it can have one: then it is known what this
// node is to have.
func (v *view) isPlanned(now Instant) bool {
	return v.listing.done && !v.targetsStale && now >= v.bids.settledAt
}

// exists tells whether the resource is there, and not only a claim on it.
func (s *slot) exists() bool { return s.rev != 0 }

// isActive tells whether somebody should hold the resource.
func (s *slot) isActive() bool { return s.exists() && !s.paused && !s.invalid }

// isUnassigned tells whether somebody should hold the resource and no staying node does.
func (s *slot) isUnassigned() bool { return s.isActive() && (s.holder == nil || !s.holder.isStaying()) }

// isUnheld tells whether no living node holds the resource; a leaving one still does.
func (s *slot) isUnheld() bool { return s.holder == nil || !s.holder.isPresent() }

// countLoad adds a slot's weight to the loads of its holder and its target, or with -1 takes it off.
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

// updateSlot brings a slot's target and list in line with what is known of it. A target once chosen stays while it can,
// so that nobody's progress changes anybody's target.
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

// setTarget changes the target of a slot.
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

// placeInList puts a slot on the list where it belongs, or drops it when nothing is left of it.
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

// removeIfEmpty drops a slot of which neither resource nor claim is left, once no bid for it is under way and no answer
// is ahead of the watch: an older claim, yet to come, must not be taken for news.
func (v *view) removeIfEmpty(s *slot) {
	_, ahead := v.leaseByWatch[s]
	if s.exists() || s.holder != nil || s.staleClaimRev != 0 || s.list == &v.coolingDown || s.bidPending || ahead {
		return
	}
	v.removeSlot(s)
	delete(v.balance.movedAt, s)
	delete(v.balance.excluded, s)
}

// unassignedSlots yields every homeless slot, in no order.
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

// unassignedCount counts them without looking at each; all that rest are taken for homeless.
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

// slotList is a queue of slots, each of which is on one list at most: what joined it first comes first.
type slotList struct {
	first, last *slot
	n           int
	floor       Instant // no slot on the list has been without a holder for longer than since this
}

// push puts a slot at the end, taking it off the list it was on.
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

// removeFromList takes a slot off the list that it is on, if any.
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

// all yields the slots in order. The one yielded may be moved to another list meanwhile.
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

// sortByKey brings the slots into the order of their keys.
func (l *slotList) sortByKey() {
	for _, s := range slices.SortedFunc(l.all(), func(a, b *slot) int { return a.key.Compare(b.key) }) {
		l.push(s)
	}
}

// oldest returns since when the slot that has been longest without a holder has been so. It looks no further than the
// first one that is as old as any can be, so that a million of the same age cost one step.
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

// slotIndex keeps the slots in the order of their keys, in runs of some hundred: to add or remove one moves a few kilobytes
// at most, and a page is found without looking at what lies before it, however many there are.
type slotIndex struct {
	chunks [][]*slot // none is empty
}

// maxChunkLen is how long a run may get: 4 KiB of pointers.
const maxChunkLen = 512

// find returns the run in which a key lies or belongs, and the place in it of the first slot that doesn't come before
// the key.
func (x *slotIndex) find(k Key) (chunk, place int) {
	chunk = max(0, sort.Search(len(x.chunks), func(i int) bool { return x.chunks[i][0].key.Compare(k) > 0 })-1)
	if chunk == len(x.chunks) {
		return chunk, 0
	}
	of := x.chunks[chunk]
	return chunk, sort.Search(len(of), func(i int) bool { return of[i].key.Compare(k) >= 0 })
}

// add puts in a slot whose key is not there.
func (x *slotIndex) add(s *slot) {
	at, place := x.find(s.key)
	switch {
	case at == len(x.chunks):
		x.chunks = append(x.chunks, []*slot{s})
		return
	case len(x.chunks[at]) < maxChunkLen:
	case at == len(x.chunks)-1 && place == maxChunkLen: // listings come in order: what is full stays so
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

// remove takes a slot out.
func (x *slotIndex) remove(s *slot) {
	at, place := x.find(s.key)
	x.chunks[at] = slices.Delete(x.chunks[at], place, place+1)
	x.mergeChunks(at)
	x.mergeChunks(at - 1)
}

// mergeChunks makes one run of two neighbours that have become short, so that what many slots took up is given back.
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

// after yields the slots whose keys come after one, in order.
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

// page returns the first slots after a key, in order, of one kind or, with "", of all.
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
