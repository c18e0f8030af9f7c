package cluster

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/drm-cluster/drm/internal/text"
)

// foldContext is what folding one record needs to know beside the record.
type foldContext struct {
	now      Instant
	listRev  int64 // of a record that a listing told of, the revision listed at; 0: it came by watch or answer
	replay   bool  // it was newer than what was known, and has been put into its order
	onRecord func(*slot, Record)
}

// isOrdered tells whether the record comes in an order on which all nodes agree.
func (st *foldContext) isOrdered() bool { return st.listRev == 0 || st.replay }

// What the listing under way has named of a slot.
const (
	listedClaim = 1 << iota
	listedResource
)

// listing is a listing under way: what it does not name is gone.
type listing struct {
	done     bool            // one has been complete
	rev      int64           // of the one under way
	listed   map[string]bool // paths in it that are not of slots; nil: none is under way
	deferred []Record        // what it told of that was newer than what was known
	drift    int             // differences found: what the watch had not told
}

// unusableKey is a record that drm can't use.
type unusableKey struct {
	rev int64
	err string
}

// malformedRecord is such a record that has not been reported yet.
type malformedRecord struct {
	Record
	err error
}

// fold takes in one batch. onRecord is called for every slot of which a record, resource or claim, was newer than
// what was known, with that record, whose Value is valid during the call; for what a complete listing didn't name, with
// a deletion made up for it.
//
// All nodes fold the same records in the same order, one by one, so that they agree on every target however the records
// were put into batches. What a later listing adds to a view is put into that order too; what it lacks has no place in
// it, and leads to a new plan, as does a first listing.
func (v *view) fold(b Batch, now Instant, onRecord func(*slot, Record)) {
	st := foldContext{now: now, onRecord: onRecord}
	if b.Listing {
		if v.listing.listed == nil || b.Rev != v.listing.rev {
			v.beginListing(b.Rev)
		}
		st.listRev = b.Rev
	}
	for _, r := range b.Records {
		switch {
		case b.Listing:
			v.foldRecord(r, st)
		case r.Rev > v.rev:
			v.advanceRevision(r.Rev, now)
			v.foldRecord(r, st)
		}
	}
	if b.Listing && !b.Complete {
		return // what is known so far is not a state that ever was
	}
	if b.Complete {
		v.endListing(b.Rev, st)
	}
	v.freshAt = max(v.freshAt, b.Fresh)
	v.recordLivePeers(b, now)
	if b.Rev > v.rev {
		v.rev = b.Rev
		v.dropEarlyResponses()
	}
}

// foldResponse takes in what the answer to an own request told, ahead of the watch. Of claims it is known at once,
// so that nothing starts on a claim that is known to be gone; per key the highest revision wins. The plan goes by the
// watch alone: what came earlier here than elsewhere would give this node other targets than all others have. Only a
// node that was not known, such as this one, is taken in, since all plan anew for it after a while.
func (v *view) foldResponse(recs []Record, now Instant, onRecord func(*slot, Record)) {
	for _, r := range recs {
		place, err := ParsePath(r.Path)
		switch {
		case err != nil:
		case place.Family == "claims":
			v.foldClaimAhead(v.slots[place.Key], r, onRecord)
		case place.Family == "nodes" && v.nodes[place.Node] == nil && r.Rev > v.rev:
			v.foldRecord(r, foldContext{now: now, onRecord: onRecord})
		}
	}
}

// foldRecord folds one record.
func (v *view) foldRecord(r Record, st foldContext) {
	if r.Deleted {
		r.Lease = 0
	}
	changed := false
	place, err := ParsePath(r.Path)
	switch {
	case err != nil && r.Deleted:
		delete(v.unusable, r.Path)
	case err != nil:
		v.recordUnusable(r, st, err)
	case place.Family == "nodes":
		changed = v.foldNode(place.Node, r, st)
	case place.Family == "cordons":
		changed = v.foldCordon(place.Node, r, st)
	case place.Family == "claims":
		changed = v.foldClaim(place.Key, r, st)
	default:
		changed = v.foldResource(place.Key, r, st)
	}
	if changed && st.listRev != 0 {
		v.listing.drift++
		v.targetsStale = v.targetsStale || !st.replay
	}
}

// shouldApply tells whether a record is newer than the revision known of its key, 0 when none is, and is to be taken in now.
func (v *view) shouldApply(r Record, known int64, st foldContext) bool {
	switch {
	case r.Rev <= known:
		return false
	case st.isOrdered():
		return true
	case known == 0 && r.Rev <= v.rev && st.listRev < v.rev:
		return false // the view is ahead of the listing: the key may have been deleted since
	case v.listing.done && !r.Deleted:
		v.listing.deferred = append(v.listing.deferred, r)
		return false
	}
	return true
}

func (v *view) beginListing(rev int64) {
	if v.listing.listed != nil { // the one before was broken off
		for _, s := range v.slots {
			s.listed = 0
		}
	}
	v.listing.rev, v.listing.listed, v.listing.deferred, v.listing.drift = rev, map[string]bool{}, nil, 0
}

// endListing takes in, in its order, what the listing told of that was newer, and deletes what it did not name. Nodes
// go first: a claim whose holder went too was not deleted by an operator.
func (v *view) endListing(rev int64, st foldContext) {
	ahead := v.listing.deferred
	slices.SortStableFunc(ahead, func(a, b Record) int { return cmp.Compare(a.Rev, b.Rev) })
	for _, r := range ahead {
		v.foldRecord(r, foldContext{now: st.now, listRev: st.listRev, replay: true, onRecord: st.onRecord})
	}
	var gone []string
	missing := func(path string, known int64) {
		if known <= rev && !v.listing.listed[path] {
			gone = append(gone, path)
		}
	}
	for _, p := range v.members {
		missing(NodePath(p.id), p.rev)
	}
	for _, node := range slices.Sorted(maps.Keys(v.ended.keys)) {
		missing(NodePath(node), v.ended.keys[node])
	}
	for _, node := range slices.Sorted(maps.Keys(v.cordons)) {
		missing(CordonPath(node), v.cordons[node].rev)
	}
	for _, path := range slices.Sorted(maps.Keys(v.unusable)) {
		missing(path, v.unusable[path].rev)
	}
	others := len(gone)
	for _, s := range v.slots {
		if (s.holder != nil || s.staleClaimRev != 0) && v.claimRev(s) <= rev && s.listed&listedClaim == 0 {
			gone = append(gone, ClaimPath(s.key))
		}
		if s.exists() && s.rev <= rev && s.listed&listedResource == 0 {
			gone = append(gone, ResourcePath(s.key))
		}
		s.listed = 0
	}
	slices.Sort(gone[others:])
	for _, path := range gone {
		v.foldRecord(Record{Path: path, Rev: rev, Deleted: true}, st)
	}
	v.listing.done, v.listing.listed, v.listing.deferred = true, nil, nil
}

// markListed notes that the listing under way, if the record is of one, holds a path that is not a slot's.
func (l *listing) markListed(path string, st foldContext) {
	if st.listRev != 0 {
		l.listed[path] = true
	}
}

// recordUnusable notes a record that drm can't use, for people to see.
func (v *view) recordUnusable(r Record, st foldContext, why error) {
	v.listing.markListed(r.Path, st)
	if r.Rev > v.unusable[r.Path].rev {
		v.unusable[r.Path] = unusableKey{r.Rev, why.Error()}
		r.Value = slices.Clone(r.Value)
		v.newMalformed = append(v.newMalformed, malformedRecord{r, why})
	}
}

// drainMalformed returns what has been found since it was last called.
func (v *view) drainMalformed() []malformedRecord {
	records := v.newMalformed
	v.newMalformed = nil
	return records
}

// drainEvents returns, since it was last called, which nodes joined, began to leave or went.
func (v *view) drainEvents() []Event {
	events := v.events
	v.events = nil
	return events
}

// foldClaim folds a claim. The lease that it is on says who holds; its value is only for people.
func (v *view) foldClaim(k Key, r Record, st foldContext) bool {
	s := v.slots[k]
	if s == nil {
		if r.Deleted || !v.shouldApply(r, 0, st) {
			return false
		}
		s = v.addSlot(k)
	}
	s.markListed(listedClaim, r, st)
	if !v.shouldApply(r, v.claimRev(s), st) {
		return false
	}
	was := s.holder
	if isReleasedClaim(r.Value) {
		v.released[s] = true
	} else {
		defer delete(v.released, s)
	}
	v.countLoad(s, -1)
	v.moveClaim(s, r, st)
	v.countLoad(s, +1)
	delete(v.balance.moving, s)
	switch holder := s.holder; {
	case s.staleClaimRev != 0:
		s.lost = cmp.Or(s.lost, v.ended.loss(r.Lease))
	case holder == nil && was != nil && was.isPresent() && (!v.released[s] || st.listRev != 0):
		// An operator deleted it, or a listing lacks it, since when it may have been claimed anew. The holder may run
		// it for as long as it doesn't know.
		v.notBefore[s] = st.now.Add(deletionCooldown(was))
		if st.listRev != 0 {
			s.lost = cmp.Or(s.lost, &loss{lastAliveAt: v.freshAt})
		}
	case holder == nil && was != nil && !was.isPresent():
		s.lost = cmp.Or(s.lost, &loss{was.id, was.lastAliveAt})
	case holder == nil:
	default:
		delete(v.notBefore, s)
		s.lost = nil
		if isReleasedClaim(r.Value) {
			s.lost = releasedLoss(r.Value, st.now)
		}
		v.onNewHolder(s, was, r, st)
	}
	v.roomFreed = v.roomFreed || was != nil && was != s.holder
	fresh := r.Rev > s.claimRev
	if r.Rev >= s.claimRev {
		s.claimRev, s.lease = r.Rev, r.Lease
		delete(v.leaseByWatch, s)
	}
	v.updateSlot(s, st)
	if was != nil && was == s.holder {
		was.held.push(s) // what is held stays in the order of its claims
	}
	if was != nil {
		v.forgetTerm(was)
	}
	if fresh {
		st.onRecord(s, r)
	}
	return true
}

// isReleasedClaim tells whether a claim is about to be deleted by its holder.
func isReleasedClaim(claim []byte) bool { return bytes.Contains(claim, []byte(`"released":true`)) }

// deletionCooldown is how long a node may act on claims of which it can't know that they were deleted: it renews its leases for
// half a TTL after its view was last proven fresh, and trusts them for a window after that, which is less than two
// thirds of a TTL whatever the margin is made of (see newTiming).
func deletionCooldown(p *peer) time.Duration { return time.Duration(p.TTL) * 5 / 4 }

// foldClaimAhead takes in what an answer tells of a claim ahead of the watch.
func (v *view) foldClaimAhead(s *slot, r Record, onRecord func(*slot, Record)) {
	if s == nil || r.Rev <= s.claimRev || r.Rev <= v.rev {
		return
	}
	if _, ahead := v.leaseByWatch[s]; !ahead {
		v.leaseByWatch[s] = s.lease
	}
	v.bids.addEarlyResponse(earlyResponse{slot: s, rev: r.Rev})
	s.claimRev, s.lease = r.Rev, r.Lease
	if r.Deleted {
		s.lease = 0
	}
	onRecord(s, r)
}

// claimRev returns the revision up to which the watch has told of a claim.
func (v *view) claimRev(s *slot) int64 {
	if _, ahead := v.leaseByWatch[s]; ahead {
		return v.rev
	}
	return s.claimRev
}

// moveClaim moves the claim to the lease that the record names, and to who holds that.
func (v *view) moveClaim(s *slot, r Record, st foldContext) {
	delete(v.unusable, r.Path)
	lease, ahead := v.leaseByWatch[s]
	if !ahead {
		lease = s.lease
	}
	v.detachHolder(s, lease)
	s.staleClaimRev = 0
	if ahead {
		v.leaseByWatch[s] = r.Lease
	}
	switch {
	case r.Deleted:
		return
	case v.ended.covers(r.Lease): // a request of that node that came late
		s.staleClaimRev = r.Rev
		return
	}
	if r.Lease == 0 {
		v.recordUnusable(r, st, errors.New("the claim is on no lease, so it never ends by itself; delete it"))
	}
	s.holder = v.terms[r.Lease.Term()]
	if s.holder == nil {
		var c ClaimValue
		_ = json.Unmarshal(r.Value, &c) // a claim with another value is still a claim
		s.holder = v.peerOfTerm(r.Lease.Term(), c.Node, st)
	}
	v.countClaim(r.Lease, s.holder, +1)
	v.setOrigin(s, originOf(r.Value))
}

// detachHolder takes a claim on a lease from who holds it, if anybody does.
func (v *view) detachHolder(s *slot, lease LeaseID) {
	if s.holder != nil {
		v.countClaim(lease, s.holder, -1)
		v.setOrigin(s, 0)
		s.holder = nil
	}
}

// countClaim counts a claim among those on its lease, or with -1 takes it out.
func (v *view) countClaim(lease LeaseID, holder *peer, sign int) {
	n := v.leases[lease] + sign
	v.leases[lease] = n
	if n == 0 {
		delete(v.leases, lease)
	}
	if holder.Intake.Lease == lease {
		holder.onIntake = n
	}
}

// onNewHolder notes what a new claim tells about its holder: that it is not late, whether it plans as this node
// does, and whether it has the resource on trial.
func (v *view) onNewHolder(s *slot, was *peer, claim Record, st foldContext) {
	holder := s.holder
	if was != nil && was != holder && isTrial(claim.Value) {
		was.lent += int64(s.weight)
		holder.lent -= int64(s.weight)
	}
	if s.target != nil && s.target != holder {
		v.onDisagreement(st.now)
	}
	if was == nil {
		holder.claimedAt, holder.lateSince = st.now, 0
	}
	if was != nil && was != holder && was.isStaying() && holder.id == v.self {
		v.balance.movedAt[s] = st.now
	}
}

// markerOf returns a node's mark, which is never 0. Two nodes may have the same: then a resource may be given back to the
// wrong one.
func markerOf(id string) uint16 { return uint16(xxhash.Sum64String(id)>>48) | 1 }

// originOf returns the mark of the origin that a claim names, 0 when it names none.
func originOf(claim []byte) uint16 {
	if !bytes.Contains(claim, []byte(`"origin"`)) {
		return 0 // nearly all claims: a million of them are not decoded for this
	}
	var c ClaimValue
	if json.Unmarshal(claim, &c) != nil || c.Origin == "" {
		return 0
	}
	return markerOf(c.Origin)
}

// cameFrom tells whether a node is the slot's origin.
func (s *slot) cameFrom(p *peer) bool { return s.origin == p.marker }

// setOrigin makes a slot a guest of its holder, or with mark 0 no guest any more.
func (v *view) setOrigin(s *slot, marker uint16) {
	if s.origin != 0 {
		s.holder.guests--
		v.claimsByOrigin[s.origin]--
		if v.claimsByOrigin[s.origin] == 0 {
			delete(v.claimsByOrigin, s.origin)
		}
	}
	s.origin = marker
	if marker != 0 {
		s.holder.guests++
		v.claimsByOrigin[marker]++
	}
}

// foldNode folds what a node says of itself. A node that names a new intake lease changes nobody's plan; one
// that leaves, or goes, leaves orphans; one that joins makes everybody plan anew after a while.
func (v *view) foldNode(id string, r Record, st foldContext) bool {
	v.listing.markListed(r.Path, st)
	p := v.nodes[id]
	known := v.ended.keys[id]
	if p != nil {
		known = p.rev
	}
	if !v.shouldApply(r, known, st) {
		return false
	}
	delete(v.unusable, r.Path)
	n, err := decodeNode(id, r)
	if err != nil {
		v.recordUnusable(r, st, err) // a node that can't be understood is as good as gone
	}
	if p != nil && (r.Deleted || err != nil || p.Term != n.Term || n.Over != nil) {
		v.removeNode(p, st)
		p = nil
	}
	delete(v.ended.keys, id)
	switch {
	case r.Deleted || err != nil:
	case n.Over != nil:
		v.onTermOver(n, r.Rev, st)
	case p == nil:
		v.addNode(v.peerOfTerm(n.Term, n.ID, st), n, r.Rev, st)
	default:
		v.changeNode(p, n, r.Rev, st)
	}
	return true
}

func decodeNode(id string, r Record) (Node, error) {
	n := Node{ID: strings.Clone(id), Lease: r.Lease} // a part of the path would keep all of it
	if r.Deleted {
		return n, nil
	}
	if err := json.Unmarshal(r.Value, &n); err != nil {
		return n, fmt.Errorf("read node: %w", err)
	}
	if n.Term == 0 || n.Weight < 1 || n.Weight > MaxWeight {
		return n, fmt.Errorf("read node: term is %d and weight %d; a node has a term and a weight from 1 to %d", n.Term, n.Weight, MaxWeight)
	}
	return n, nil
}

// peerOfTerm returns the peer that a term belongs to. A claim may tell of it before its node's key does, in a listing,
// or long after that key has gone: until the key is seen, that peer is gone.
func (v *view) peerOfTerm(t TermID, id string, st foldContext) *peer {
	p := v.terms[t]
	if p == nil {
		p = &peer{Node: Node{ID: id, Term: t}, goneAt: st.now, byClass: map[*class]int64{}}
		p.setID(id)
		v.terms[t] = p
	}
	return p
}

// addNode takes a node in that was not there.
func (v *view) addNode(p *peer, n Node, rev int64, st foldContext) {
	p.setID(n.ID)
	p.Node, p.rev, p.onIntake = n, rev, v.leases[n.Intake.Lease]
	if st.isOrdered() {
		p.lastAliveAt = v.freshAt // it has joined since
	}
	v.nodes[p.id] = p
	v.applyCordon(p)
	v.updatePeerSlots(p, st)
	v.replanSoon(st)
	v.events = append(v.events, Event{Type: NodeJoined, Node: p.id})
}

// replanSoon has all targets chosen anew once no more nodes come, unless there is nothing to choose for.
func (v *view) replanSoon(st foldContext) {
	v.targetsStale = v.unassignedCount() > 0
	v.bids.extendSettling(st.now)
}

// changeNode takes in what a node that is there says of itself now.
func (v *view) changeNode(p *peer, n Node, rev int64, st foldContext) {
	was := p.Node
	p.Node, p.rev, p.onIntake = n, rev, v.leases[n.Intake.Lease]
	if samePlanInputs(was, n) {
		return
	}
	v.updatePeerSlots(p, st)
	switch {
	case was.Ailing == nil:
	case p.held.n == 0 && n.Weight > was.Weight:
		v.startExactBalance(st.now) // an empty node needs resources to show whether it has recovered
	default:
		v.balance.exactUntil = 0 // a node that recovers is given healthy resources only if it lacks many
	}
	if n.Leaving {
		v.events = append(v.events, Event{Type: NodeLeaving, Node: p.id})
		return
	}
	v.replanSoon(st)
}

// samePlanInputs tells whether two records of a node are the same to whoever plans.
func samePlanInputs(a, b Node) bool {
	return a.Leaving == b.Leaving && a.Weight == b.Weight && a.Room() == b.Room() && a.Zone == b.Zone &&
		maps.Equal(a.Labels, b.Labels) && slices.Equal(a.Kinds, b.Kinds) && slices.Equal(a.Planners, b.Planners)
}

// removeNode takes in that a node's key is gone. What it holds is homeless at once, though its leases may stand for a
// while and end in any order; it can be claimed only when its claim has gone.
func (v *view) removeNode(p *peer, st foldContext) {
	if !p.Leaving {
		v.balance.recordNodeLoss(st.now, len(v.nodes), p)
	}
	delete(v.nodes, p.id)
	p.rev, p.goneAt, p.zone = 0, st.now, nil
	v.updatePeerSlots(p, st)
	v.forgetTerm(p)
	v.events = append(v.events, Event{Type: NodeGone, Node: p.id})
}

// forgetTerm forgets a term of which nothing is left.
func (v *view) forgetTerm(p *peer) {
	if !p.isPresent() && p.held.n == 0 && v.terms[p.Term] == p {
		delete(v.terms, p.Term)
	}
}

// updatePeerSlots updates all slots that are held by a node or targeted at it, after what the node may have has changed, in
// an order on which all nodes agree.
func (v *view) updatePeerSlots(p *peer, st foldContext) {
	v.balance.membersChangedAt = st.now
	accepted := p.zone != nil
	v.updateMembers()
	if p.acceptsWork() && !accepted {
		v.startExactBalance(st.now)
	}
	affected := slices.Collect(p.held.all())
	affected = slices.AppendSeq(affected, p.toClaim.all())
	if p.targets > p.toClaim.n { // others are still claimed, or rest
		for s := range v.unassignedSlots() {
			if s.target == p && s.list != &p.toClaim && s.holder != p {
				affected = append(affected, s)
			}
		}
	}
	sortSlots(affected, heaviestFirst)
	for _, s := range affected {
		v.updateSlot(s, st)
	}
}

// cordon is a cordon as the view keeps it.
type cordon struct {
	Cordon
	rev int64
}

// foldCordon folds that an operator wants a node to be given nothing, to be drained, or no longer wants that.
func (v *view) foldCordon(node string, r Record, st foldContext) bool {
	v.listing.markListed(r.Path, st)
	if !v.shouldApply(r, v.cordons[node].rev, st) {
		return false
	}
	if r.Deleted {
		delete(v.cordons, node)
	} else {
		v.cordons[strings.Clone(node)] = cordon{ReadCordon(r.Value), r.Rev}
	}
	if p := v.nodes[node]; p != nil && v.applyCordon(p) {
		v.updatePeerSlots(p, st)
		v.roomFreed = true
	}
	return true
}

// applyCordon brings a node in line with its cordon, and tells whether what it may be given or keep has changed.
func (v *view) applyCordon(p *peer) (changed bool) {
	c, cordoned := v.cordons[p.id]
	changed = p.cordoned != cordoned || p.draining != c.Drain
	p.cordoned, p.draining = cordoned, c.Drain
	return changed
}

// drainRev returns the revision of the cordon that has a node drained, 0 when none does.
func (v *view) drainRev(node string) int64 {
	if c := v.cordons[node]; c.Drain {
		return c.rev
	}
	return 0
}

// foldResource folds a spec, of which it keeps what planning needs.
func (v *view) foldResource(k Key, r Record, st foldContext) bool {
	if v.unusable[r.Path].rev != 0 {
		v.listing.markListed(r.Path, st)
	}
	s := v.slots[k]
	if s == nil {
		if r.Deleted || !v.shouldApply(r, 0, st) {
			return false
		}
		s = v.addSlot(k)
	}
	s.markListed(listedResource, r, st)
	if !v.shouldApply(r, s.rev, st) {
		return false
	}
	delete(v.unusable, r.Path)
	r.Value = text.OrBytes(r.Value)
	if v.self != "" { // nothing comes to a snapshot
		v.specs.store(s, r.Value)
	}
	was := *s
	v.countResource(s, -1)
	v.countLoad(s, -1)
	if r.Deleted {
		s.rev, s.class, s.weight, s.paused, s.invalid = 0, nil, 1, false, false // as for one who lists only now
	} else {
		v.foldSpec(s, r, st)
	}
	v.countResource(s, +1)
	v.countLoad(s, +1)
	if was.isActive() != s.isActive() && st.isOrdered() {
		v.balance.churnedAt = st.now
	}
	v.roomFreed = v.roomFreed || s.weight < was.weight
	v.updateSlot(s, st)
	st.onRecord(s, r)
	return true
}

// foldSpec takes from a spec what planning needs. Of one that can't be read nothing is taken: what was last good stays
// in force.
func (v *view) foldSpec(s *slot, r Record, st foldContext) {
	shared, err := ReadShared(r.Value)
	s.rev, s.invalid = r.Rev, err != nil && (s.class == nil || s.invalid)
	switch {
	case err == nil:
		s.class, s.weight, s.paused = v.class(s.key.Kind, shared.Requires, shared.Prefers), int16(shared.Weight), shared.Paused
		return
	case s.class == nil:
		s.class = v.class(s.key.Kind, nil, nil)
	default:
		s.class = v.class(s.key.Kind, s.class.requires, s.class.prefers)
	}
	v.recordUnusable(r, st, err)
}

// countResource counts an existing resource among those of its class and weight, or with -1 takes it out.
func (v *view) countResource(s *slot, sign int) {
	if !s.exists() {
		return
	}
	s.class.resources += sign
	if s.class.resources == 0 {
		delete(v.classes, s.class.name)
	}
	v.resources += sign
	v.weights[s.weight] += sign
	if v.weights[s.weight] == 0 {
		delete(v.weights, s.weight)
	}
}

// markListed notes that the listing under way, if the record is of one, holds a record of the slot.
func (s *slot) markListed(what uint8, r Record, st foldContext) {
	if st.listRev != 0 && !r.Deleted {
		s.listed |= what
	}
}
