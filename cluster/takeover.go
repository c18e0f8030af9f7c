package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sort"
	"time"
)

// A claim normally becomes free when the store deletes it with its lease. It becomes free earlier if another process
// proves that nothing runs on the lease any more, and records this in the Over field of the owner's node key. The next
// holder then overwrites the stale claim, which costs one write and one watch event instead of two.

// endedTerms tracks the terms that are marked as over while their keys and claims may still exist.
type endedTerms struct {
	terms map[TermID]endedTerm
	keys  map[string]int64 // mod revisions of the node keys that have Over set, by node
}

// endedTerm is a term that is proven to run nothing on some of its leases.
type endedTerm struct {
	*loss
	leases []Span
	seenAt Instant
}

// endedTermRetention is how long an ended term is remembered. By then its leases are long gone, and no delayed request
// can arrive.
const endedTermRetention = 10 * time.Minute

// onTermOver handles a node record with Over set, and frees the claims on the leases that it lists. All nodes do this
// at the same revision, so they continue to agree on targets.
func (v *view) onTermOver(n Node, rev int64, st foldContext) {
	for term, past := range v.ended.terms {
		if st.now.Sub(past.seenAt) > endedTermRetention {
			delete(v.ended.terms, term)
		}
	}
	p, lastAliveAt := v.terms[n.Term], st.now.Add(-time.Duration(n.Over.Silent))
	// A listing doesn't show how old the record is. Only one that the node wrote itself is recent, because the node
	// revokes its leases next.
	if st.listRev != 0 && n.Over.Reason == "" {
		lastAliveAt = 0
		if p != nil {
			lastAliveAt = p.lastAliveAt
		}
	}
	past := endedTerm{&loss{node: n.ID, lastAliveAt: lastAliveAt}, n.Over.Leases, st.now}
	v.ended.terms[n.Term], v.ended.keys[n.ID] = past, rev
	if p == nil {
		return
	}
	p.lastAliveAt = past.lastAliveAt
	for _, s := range slices.Collect(p.held.all()) {
		// if ahead, the watch is about to deliver a newer claim
		if _, ahead := v.leaseByWatch[s]; !ahead && past.covers(s.lease) {
			v.freeClaim(s, st)
		}
	}
	v.forgetTerm(p)
	if me := v.nodes[v.self]; me != nil {
		me.toClaim.sortByKey() // bids follow this order, and the store is faster for adjacent keys
	}
}

// freeClaim detaches s from its dead holder and marks its claim key as stale, so that a bid may overwrite it.
func (v *view) freeClaim(s *slot, st foldContext) {
	v.countLoad(s, -1)
	v.detachHolder(s, s.lease)
	v.countLoad(s, +1)
	s.staleClaimRev, s.lost = s.claimRev, cmp.Or(s.lost, v.ended.loss(s.lease))
	v.updateSlot(s, st)
}

// covers reports whether lease is one of the term's leases on which nothing runs any more.
func (t *endedTerm) covers(lease LeaseID) bool { return spansCover(t.leases, lease) }

// covers reports whether it is proven that nothing runs on lease any more.
func (t *endedTerms) covers(lease LeaseID) bool {
	past, ok := t.terms[lease.Term()]
	return ok && past.covers(lease)
}

// loss returns the loss record of the ended term that owns lease, or nil.
func (t *endedTerms) loss(lease LeaseID) *loss { return t.terms[lease.Term()].loss }

// findStaleLeases returns the leases of a node's ended terms that still carry stale claims.
func (v *view) findStaleLeases(node string) []LeaseID {
	if v.ended.keys[node] == 0 {
		return nil
	}
	leases := map[LeaseID]bool{}
	for _, s := range v.slots {
		if s.staleClaimRev != 0 && v.ended.covers(s.lease) && v.ended.loss(s.lease).node == node {
			leases[s.lease] = true
		}
	}
	return slices.Sorted(maps.Keys(leases))
}

// EndTerm lets other nodes take over the resources of a term whose process, with everything that it started, exited the
// given time ago. It sets Over in the node's key in one write; how describes the exit. If that is not possible, it
// revokes the leases as RevokeTerm does.
func EndTerm(ctx context.Context, store Store, report LeaseReport, how string, ago time.Duration) error {
	if report.Node == "" {
		return RevokeTerm(ctx, store, report.Leases())
	}
	marked, err := markTermOver(ctx, store, report.Node, report.Term, Over{Leases: []Span{{0, maxLeases}}, Ended: how, Silent: Duration(ago)})
	if err != nil || !marked {
		return errors.Join(RevokeTerm(ctx, store, report.Leases()), err)
	}
	return nil
}

// ownEnd records how one of this node's own terms ended.
type ownEnd struct {
	lastAliveAt Instant // when its runners were last known to run
	reason      string  // for Over.Reason; empty: no Over record is written
}

// endReasons maps the reason for which a term ended to the value of Over.Reason.
var endReasons = map[string]string{
	endFenced:  "its leases were not renewed in time, so it stopped its resources",
	endLeaving: "it stopped without handing its resources off",
	endError:   "its watch of etcd failed, so it stopped its resources",
}

// recordTermEnd writes into this node's key why and when a term ended, before its leases are revoked. The revocation
// alone would look like a crash at that moment. A failure only makes the next holders' gaps less exact.
//
// The record frees no claim, because bids that overwrite a claim would fail when the revocation deletes it.
func (l *Loop) recordTermEnd(ctx context.Context, term TermID, end ownEnd) {
	if end.reason == "" {
		return
	}
	silent := Duration(l.cfg.Clock().Sub(end.lastAliveAt).Round(time.Millisecond))
	_, _ = markTermOver(ctx, l.cfg.Store, l.cfg.Self.ID, term, Over{Leases: []Span{}, Silent: silent, Reason: end.reason})
}

// markTermOver sets Over in a node's key by compare-and-swap. It returns false if the key is absent, belongs to another
// term, or was changed concurrently.
func markTermOver(ctx context.Context, store Store, node string, term TermID, over Over) (marked bool, err error) {
	path, began := NodePath(node), time.Now()
	found, err := store.Commit(ctx, []Op{{Read: []string{path}}})
	if err != nil {
		return false, fmt.Errorf("read key of node %s: %w", node, err)
	}
	key := found.Results[0].Read[0]
	var n Node
	if key.Deleted || json.Unmarshal(key.Value, &n) != nil || n.Term != term {
		return false, nil
	}
	if n.Over != nil && over.Reason != "" {
		return false, nil // a node doesn't replace an existing record
	}
	over.Silent += Duration(time.Since(began).Round(time.Millisecond))
	n.Over = &over
	answer, err := store.Commit(ctx, []Op{{If: []Guard{{path, key.Rev}}, Path: path, Value: encodeNode(n), Lease: key.Lease}})
	if errors.Is(err, ErrLeaseNotFound) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("mark the term of node %s as over: %w", node, err)
	}
	return answer.Results[0].Done, nil
}

// A lost machine reports nothing, and the store deletes its keys only after a whole TTL. Its runners stop earlier,
// because trust in a lease ends permanently some seconds after the last renewal. So each node monitors one peer by
// asking the store when that peer's leases were last renewed. Once the silence is longer than the peer's runners can
// have lasted, the node marks the peer's term as over, and all nodes take over its resources.
//
// If this can't be proven, the leases expire normally.

// defaultSlack is the default of Config.Slack.
const defaultSlack = 300 * time.Millisecond

// silence returns how long a node's leases must have gone unrenewed before others may take over. It is the trust window
// plus the watchdog's interval, stretched by the allowed clock drift, plus slack.
func (t *timing) silence(slack time.Duration) time.Duration {
	return (t.window+watchdogInterval)*(100+driftPercent)/100 + slack
}

// TTLForSlack returns the shortest Config.TTL under which a Config.Slack has its full effect; 0 if any TTL will do.
// Under a shorter TTL the store deletes a lost node's claims before the slack is over.
func TTLForSlack(slack time.Duration) time.Duration {
	return shortestTTL(func(t timing) bool { return t.silence(slack) <= t.claimTTL })
}

// shortestTTL returns the shortest TTL, in whole seconds, whose timing is enough under etcd's default election timeout
// and the default stop budget. A longer stop budget never lengthens the window, so it needs no longer TTL for a slack.
func shortestTTL(enough func(timing) bool) time.Duration {
	const most = 1 << 24 // seconds; the arithmetic of a longer TTL overflows
	return time.Second * time.Duration(sort.Search(most, func(seconds int) bool {
		return enough(newTiming(time.Duration(seconds)*time.Second, defaultElectionTimeout, defaultStopBudget))
	}))
}

// peerMonitor is the state of monitoring one peer for an early takeover.
type peerMonitor struct {
	term        TermID
	busy        bool      // a poll or a write is in flight
	nextPollAt  Instant   // when to poll next
	late        bool      // the peer has missed renewals, so all of its leases are polled
	leases      []LeaseID // the leases in the last poll
	silentSince Instant   // none of them has been renewed since this time
	polledAt    Instant   // when that was last confirmed
	aliveAt     Instant   // one of them was renewed at or after this time
}

// monitorPeer polls the store for the silence of the next node, in order of id, that allows an early takeover. It does
// so whether or not this node allows one. Once that peer's term is over the following node is monitored, so nodes that
// are lost together are detected in turn.
func (l *Loop) monitorPeer(now Instant) {
	m, p := &l.monitor, l.view.peerToMonitor(l.cfg.Self.ID)
	if m.busy || p == nil {
		return
	}
	if m.term != p.Term {
		*m = peerMonitor{term: p.Term}
	}
	if now < m.nextPollAt {
		return
	}
	leases := []LeaseID{p.Lease}
	if m.late {
		leases = append(leases, p.Intake.Lease)
		leases = append(leases, l.view.leasesOf(p.Term)...)
		slices.Sort(leases)
	}
	m.busy = true
	ctx, cancel := context.WithTimeout(l.term.ctx, l.term.timing.ttl/4)
	l.work.Go(func() {
		silence, err := l.cfg.Store.Silence(ctx, leases)
		cancel()
		l.results <- func() {
			m.busy = false
			if m.term == p.Term {
				l.onPeerSilence(p, leases, now, silence, err)
			}
		}
	})
}

// onPeerSilence handles the result of a poll about p's leases that was sent at polledAt. It marks p's term as over once
// the leases have been silent for p.Silence under one leader.
func (l *Loop) onPeerSilence(p *peer, leases []LeaseID, polledAt Instant, s Silence, err error) {
	m, now := &l.monitor, l.cfg.Clock()
	m.nextPollAt = now.Add(max(tickInterval, 4*now.Sub(polledAt)))
	if err != nil {
		return
	}
	silent := slices.Min(s.Leases)
	switch missed := time.Duration(p.TTL) / 4; {
	case silent < missed:
		*m = peerMonitor{term: m.term, nextPollAt: now.Add(missed)}
		return
	case !m.late:
		m.late, m.nextPollAt = true, now
		return
	}
	lastSeen := now.Add(-silent)
	// otherwise a lease may have been renewed since the last poll
	if slices.Equal(leases, m.leases) && silent > now.Sub(m.polledAt) {
		lastSeen = min(lastSeen, m.silentSince)
	}
	m.leases, m.silentSince, m.polledAt = leases, lastSeen, polledAt
	m.aliveAt = max(m.aliveAt, polledAt.Add(-silent-time.Second)) // etcd rounds to whole seconds
	// A new leader doesn't know which renewals the old one acks, and those are trusted for up to a TTL (latestAnchor).
	if polledAt.Sub(lastSeen) >= time.Duration(p.Silence) && s.Led >= time.Duration(p.TTL)+2*l.term.timing.election {
		l.markPeerOver(p, leases, now.Sub(min(lastSeen, m.aliveAt)))
	}
}

// markPeerOver writes into p's node key that nothing runs on the given leases any more, and emits FoundLost.
func (l *Loop) markPeerOver(p *peer, leases []LeaseID, silent time.Duration) {
	m := &l.monitor
	m.busy = true
	numbers := make([]int, len(leases))
	for i, id := range leases {
		numbers[i] = id.number()
	}
	over := Over{Leases: toSpans(numbers, len(numbers)), Silent: Duration(silent.Round(time.Millisecond))}
	ctx, cancel := context.WithTimeout(l.term.ctx, l.term.timing.ttl/4)
	l.work.Go(func() {
		marked, err := markTermOver(ctx, l.cfg.Store, p.id, p.Term, over)
		cancel()
		l.results <- func() {
			m.busy = false
			if marked || err != nil {
				l.emit(Event{Type: FoundLost, Node: p.id, Gap: silent, Err: err})
			}
		}
	})
}

// peerToMonitor returns the first node after id, in cyclic order of id, that allows an early takeover. It returns nil
// if no other node does.
func (v *view) peerToMonitor(id string) (first *peer) {
	for _, p := range v.members {
		switch {
		case p.Silence == 0 || p.id == id:
		case p.id > id:
			return p
		case first == nil:
			first = p
		}
	}
	return first
}
