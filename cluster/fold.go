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

	"github.com/drm-cluster/drm/internal/base/text"
)

// foldContext carries the context in which one record is folded, that is, applied to the view.
type foldContext struct {
	now      Instant
	listRev  int64 // revision of the listing that contained the record; 0 for a watch or a response
	replay   bool  // the record was deferred by a listing and is now applied in revision order
	onRecord func(*slot, Record)
}

// isOrdered reports whether the record is applied in an order on which all nodes agree.
func (c *foldContext) isOrdered() bool { return c.listRev == 0 || c.replay }

// Flags for slot.listed: which of the slot's keys the current listing contains.
const (
	listedClaim = 1 << iota
	listedResource
)

// listing tracks a paged listing of the control range. Keys that a complete listing lacks have been deleted.
type listing struct {
	done     bool            // at least one listing has completed
	rev      int64           // revision of the current listing
	listed   map[string]bool // listed paths other than those of slots; nil: no listing in progress
	deferred []Record        // listed records that are newer than the view's, applied at the end
	drift    int             // number of changes found that the watch had not delivered
}

// unusableKey records why drm can't use a key.
type unusableKey struct {
	rev int64
	err string
}

// malformedRecord is an unusable record that has not been reported yet.
type malformedRecord struct {
	Record
	err error
}

// fold applies one batch to the view. It calls onRecord for each resource or claim record that is newer than the known
// one; the record's Value is valid only during the call. For a key that a complete listing lacks, onRecord gets a
// synthetic deletion.
//
// All nodes fold the same records one by one in the same order, so they agree on every target regardless of batching.
// Records that a later listing adds are sorted into that order too. Deletions found by a listing have no known position
// in it, so they trigger a new plan, as a first listing does.
func (v *view) fold(b Batch, now Instant, onRecord func(*slot, Record)) {
	st := foldContext{now: now, onRecord: onRecord}
	if v.listing.done && now.Sub(v.freshAt) > minStaleAge {
		v.recordOutage(now)
	}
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
		return // a partial listing is not a consistent state
	}
	if b.Complete {
		v.endListing(b.Rev, st)
		v.startRevocationWaits(now)
	}
	v.updateRevocationWait(now)
	v.freshAt = max(v.freshAt, b.Fresh)
	v.recordLivePeers(b, now)
	if b.Rev > v.rev {
		v.rev = b.Rev
		v.dropEarlyResponses()
	}
}

// foldResponse applies the records from a response to this node's own request, ahead of the watch. Claim records take
// effect immediately, so that no runner starts on a claim that is known to be lost; per key, the highest revision wins.
// Targets follow only the watch, because applying changes earlier than other nodes would produce different targets. The
// exception is a previously unknown node, such as this one, since every node replans shortly after a join.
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

// foldRecord applies one record according to its key family.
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

// shouldApply reports whether r should be applied now. known is the view's revision of the key, or 0 if it has none. A
// newer record from a repeated listing is deferred until the listing ends.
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

// beginListing resets the listing state for a new listing at rev.
func (v *view) beginListing(rev int64) {
	if v.listing.listed != nil { // the previous listing was interrupted
		for _, s := range v.slots {
			s.listed = 0
		}
	}
	v.listing.rev, v.listing.listed, v.listing.deferred, v.listing.drift = rev, map[string]bool{}, nil, 0
}

// endListing applies the deferred records in revision order and deletes the keys that the listing lacks. Nodes are
// deleted first, so that a claim whose holder is also gone doesn't count as deleted by an operator.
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

// markListed records that the current listing contains path, which is not a slot's. It does nothing for records from
// the watch.
func (l *listing) markListed(path string, st foldContext) {
	if st.listRev != 0 {
		l.listed[path] = true
	}
}

// recordUnusable remembers a record that drm can't use, so that it is reported to operators.
func (v *view) recordUnusable(r Record, st foldContext, why error) {
	v.listing.markListed(r.Path, st)
	if r.Rev > v.unusable[r.Path].rev {
		v.unusable[r.Path] = unusableKey{r.Rev, why.Error()}
		r.Value = slices.Clone(r.Value)
		v.newMalformed = append(v.newMalformed, malformedRecord{r, why})
	}
}

// drainMalformed returns and clears the malformed records found since the last call.
func (v *view) drainMalformed() []malformedRecord {
	records := v.newMalformed
	v.newMalformed = nil
	return records
}

// drainEvents returns and clears the events, such as joins and departures of nodes, collected since the last call.
func (v *view) drainEvents() []Event {
	events := v.events
	v.events = nil
	return events
}

// foldClaim applies a claim record and reports whether it was newer than the known one. The claim's lease, not its
// value, determines the holder.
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
		// An operator deleted the claim, or a listing lacks it and it may have been claimed again since. The holder may
		// keep running the resource until it notices.
		v.notBefore[s] = st.now.Add(deletionCooldown(was))
		if st.listRev != 0 {
			s.lost = cmp.Or(s.lost, &loss{lastAliveAt: v.freshAt})
		}
	case holder == nil && was != nil && !was.isPresent():
		s.lost = cmp.Or(s.lost, &loss{node: was.id, lastAliveAt: was.lastAliveAt})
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
		was.held.push(s) // held stays sorted by claim revision
	}
	if was != nil {
		v.forgetTerm(was)
	}
	if fresh {
		st.onRecord(s, r)
	}
	return true
}

// isReleasedClaim reports whether a claim value announces that its holder is about to delete it.
func isReleasedClaim(claim []byte) bool { return bytes.Contains(claim, []byte(`"released":true`)) }

// deletionCooldown returns how long p may keep acting on a claim without knowing that it was deleted. A node renews its
// leases for half a TTL after its view was last proven fresh, and trusts them for one more window, which is always less
// than two thirds of a TTL (see newTiming).
func deletionCooldown(p *peer) time.Duration { return time.Duration(p.TTL) * 5 / 4 }

// foldClaimAhead applies a claim record from a response that is ahead of the watch. It updates the slot's revision and
// lease, but not its holder or target.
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

// claimRev returns the revision up to which the watch has delivered the claim of s.
func (v *view) claimRev(s *slot) int64 {
	if _, ahead := v.leaseByWatch[s]; ahead {
		return v.rev
	}
	return s.claimRev
}

// moveClaim detaches s from its holder and attaches it to the peer that owns the lease in r, if any.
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
	case v.ended.covers(r.Lease): // a delayed request from the ended term
		s.staleClaimRev = r.Rev
		return
	}
	if r.Lease == 0 {
		v.recordUnusable(r, st, errors.New("the claim has no lease, so it never expires; delete it"))
	}
	s.holder = v.terms[r.Lease.Term()]
	if s.holder == nil {
		var c ClaimValue
		_ = json.Unmarshal(r.Value, &c) // a claim with an invalid value is still a claim
		s.holder = v.peerOfTerm(r.Lease.Term(), c.Node, st)
	}
	v.countClaim(r.Lease, s.holder, +1)
	v.setOrigin(s, originOf(r.Value))
}

// detachHolder removes s, whose claim is on lease, from its holder if it has one.
func (v *view) detachHolder(s *slot, lease LeaseID) {
	if s.holder != nil {
		v.countClaim(lease, s.holder, -1)
		v.setOrigin(s, 0)
		s.holder = nil
	}
}

// countClaim adds sign, +1 or -1, to the number of claims on a lease.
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

// onNewHolder updates the state that a new claim implies: the weight moved by trials, whether the holder's plan
// disagrees with this view's, that the holder is not late, and the move cooldown. was is the previous holder or nil.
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

// markerOf returns a non-zero 16-bit hash of a node id. After a collision, a resource may return to the wrong node.
func markerOf(id string) uint16 { return uint16(xxhash.Sum64String(id)>>48) | 1 }

// originOf returns the marker of a claim's Origin, or 0 if it has none.
func originOf(claim []byte) uint16 {
	if !bytes.Contains(claim, []byte(`"origin"`)) {
		return 0 // nearly all claims: avoids decoding a million of them
	}
	var c ClaimValue
	if json.Unmarshal(claim, &c) != nil || c.Origin == "" {
		return 0
	}
	return markerOf(c.Origin)
}

// cameFrom reports whether p is the slot's origin.
func (s *slot) cameFrom(p *peer) bool { return s.origin == p.marker }

// setOrigin sets the slot's origin marker and updates the guest counters. Marker 0 clears the origin.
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

// foldNode applies a node record and reports whether it was newer than the known one. A new intake lease doesn't affect
// the plan. A node that leaves or disappears makes its resources unassigned. A join makes all nodes replan after a
// delay.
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
		v.recordUnusable(r, st, err) // a node with an invalid record counts as gone
	}
	if p != nil && (r.Deleted || err != nil || p.Term != n.Term || n.Over != nil) {
		v.recordDeparture(p, n.Over, st)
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

// decodeNode decodes and validates a node record. For a deletion it returns a Node without a term.
func decodeNode(id string, r Record) (Node, error) {
	n := Node{ID: strings.Clone(id), Lease: r.Lease} // a substring would retain the whole path
	if r.Deleted {
		return n, nil
	}
	if err := json.Unmarshal(r.Value, &n); err != nil {
		return n, fmt.Errorf("read node: %w", err)
	}
	if n.Term == 0 || n.Weight < 1 || n.Weight > MaxWeight {
		return n, fmt.Errorf("read node: term is %d and weight %d; a node needs a non-zero term and a weight from 1 to %d", n.Term, n.Weight, MaxWeight)
	}
	return n, nil
}

// peerOfTerm returns the peer that owns term t, creating it if necessary. A claim can name a term before the node's key
// appears in a listing, or long after the key was deleted. Until the key is seen, the peer counts as gone.
func (v *view) peerOfTerm(t TermID, id string, st foldContext) *peer {
	p := v.terms[t]
	if p == nil {
		p = &peer{ID: id, Term: t, goneAt: st.now, byClass: map[*class]int64{}}
		p.setID(id)
		v.terms[t] = p
	}
	return p
}

// addNode adds a node that has joined.
func (v *view) addNode(p *peer, n Node, rev int64, st foldContext) {
	p.setID(n.ID)
	p.Node, p.rev, p.onIntake = n, rev, v.leases[n.Intake.Lease]
	if st.isOrdered() {
		p.lastAliveAt = v.freshAt // the node joined after freshAt
	}
	v.nodes[p.id] = p
	v.applyCordon(p)
	v.updatePeerSlots(p, st)
	v.replanSoon(st)
	v.balance.crashes.RecordJoin(p.id, st.now.asTime())
	v.events = append(v.events, Event{Type: NodeJoined, Node: p.id, Err: v.balance.crashes.ExplainWait(p.id, st.now.asTime())})
}

// replanSoon schedules a new plan for when joins have settled, unless no resource is unassigned.
func (v *view) replanSoon(st foldContext) {
	v.targetsStale = v.unassignedCount() > 0
	v.bids.extendSettling(st.now)
}

// changeNode applies an updated record of a present node.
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
		v.balance.exactUntil = 0 // a recovering node receives healthy resources only if it lacks many
	}
	if n.Leaving {
		v.events = append(v.events, Event{Type: NodeLeaving, Node: p.id})
		return
	}
	v.replanSoon(st)
}

// samePlanInputs reports whether two records of a node agree in all fields that planning uses.
func samePlanInputs(a, b Node) bool {
	return a.Leaving == b.Leaving && a.Weight == b.Weight && a.Room() == b.Room() && a.Zone == b.Zone &&
		maps.Equal(a.Labels, b.Labels) && slices.Equal(a.Kinds, b.Kinds) && slices.Equal(a.Planners, b.Planners)
}

// removeNode handles the loss of a node's key. The node's resources become unassigned immediately, although its leases
// may last a while longer and expire in any order. Each can be claimed only once its claim is deleted or stale.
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

// forgetTerm removes p from the view if it has neither a node key nor claims.
func (v *view) forgetTerm(p *peer) {
	if !p.isPresent() && p.held.n == 0 && v.terms[p.Term] == p {
		delete(v.terms, p.Term)
	}
}

// updatePeerSlots updates all slots that p holds or is the target of, after a change in what p may hold. It uses an
// order on which all nodes agree.
func (v *view) updatePeerSlots(p *peer, st foldContext) {
	v.balance.membersChangedAt, v.balance.order = st.now, nil
	accepted := p.zone != nil
	v.updateMembers()
	if p.acceptsWork() && !accepted {
		v.startExactBalance(st.now)
	}
	affected := slices.Collect(p.held.all())
	affected = slices.AppendSeq(affected, p.toClaim.all())
	if p.targets > p.toClaim.n { // the other targeted slots are still claimed or cooling down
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

// cordon is a Cordon with its mod revision, and its lease if it has one.
type cordon struct {
	Cordon
	rev   int64
	lease LeaseID
}

// foldCordon applies the creation, change or deletion of a cordon, and reports whether the record was newer than the
// known one.
func (v *view) foldCordon(node string, r Record, st foldContext) bool {
	v.listing.markListed(r.Path, st)
	if !v.shouldApply(r, v.cordons[node].rev, st) {
		return false
	}
	if r.Deleted {
		delete(v.cordons, node)
	} else {
		v.cordons[strings.Clone(node)] = cordon{ReadCordon(r.Value), r.Rev, r.Lease}
	}
	if p := v.nodes[node]; p != nil && v.applyCordon(p) {
		v.updatePeerSlots(p, st)
		v.roomFreed = true
	}
	return true
}

// applyCordon updates p's cordoned and draining flags from its cordon, and reports whether they changed.
func (v *view) applyCordon(p *peer) (changed bool) {
	c, cordoned := v.cordons[p.id]
	changed = p.cordoned != cordoned || p.draining != c.Drain
	p.cordoned, p.draining = cordoned, c.Drain
	return changed
}

// drainRev returns the revision of the cordon that drains a node, or 0 if it is not being drained.
func (v *view) drainRev(node string) int64 {
	if c := v.cordons[node]; c.Drain {
		return c.rev
	}
	return 0
}

// foldResource applies a spec record and reports whether it was newer than the known one.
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
	if v.self != "" { // a Snapshot never runs resources
		v.specs.store(s, r.Value)
	}
	was := *s
	v.countResource(s, -1)
	v.countLoad(s, -1)
	if r.Deleted {
		// the same state as in a view that lists now
		s.rev, s.class, s.weight, s.paused, s.invalid = 0, nil, 1, false, false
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

// foldSpec copies a spec's shared fields into s. If the spec can't be parsed, the last valid fields stay in effect.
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

// countResource adds sign, +1 or -1, to the resource counts for the class and weight of s, if the resource exists.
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

// markListed records that the current listing contains the slot's claim or spec. It does nothing for records from the
// watch.
func (s *slot) markListed(flag uint8, r Record, st foldContext) {
	if st.listRev != 0 && !r.Deleted {
		s.listed |= flag
	}
}
