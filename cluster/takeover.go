package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sort"
	"time"
)

// A claim falls free when the store deletes it, with the lease that it is on. It does so sooner when somebody has found
// out that nothing runs on that lease any more, and has said so in the key of the node whose it was: then whoever is to
// have the resource rewrites the claim, which is one write and one event instead of two.

// endedTerms is what is known of such terms, whose keys and claims still stand.
type endedTerms struct {
	terms map[TermID]endedTerm
	keys  map[string]int64 // revisions of the keys that say so, by node
}

// endedTerm is a term of which some leases are over.
type endedTerm struct {
	*loss
	leases []Span
	seenAt Instant
}

// endedTermRetention is when a term that is over is forgotten: by then its leases are long gone, and no request can come late.
const endedTermRetention = 10 * time.Minute

// onTermOver takes in that a term, whose node is not there any more, runs nothing on some of its leases. All nodes do so
// at the same revision, so they go on to agree on who is to have what.
func (v *view) onTermOver(n Node, rev int64, st foldContext) {
	for term, past := range v.ended.terms {
		if st.now.Sub(past.seenAt) > endedTermRetention {
			delete(v.ended.terms, term)
		}
	}
	past := endedTerm{&loss{n.ID, st.now.Add(-time.Duration(n.Over.Silent))}, n.Over.Leases, st.now}
	v.ended.terms[n.Term], v.ended.keys[n.ID] = past, rev
	p := v.terms[n.Term]
	if p == nil {
		return
	}
	p.lastAliveAt = past.lastAliveAt
	for _, s := range slices.Collect(p.held.all()) {
		if _, ahead := v.leaseByWatch[s]; !ahead && past.covers(s.lease) { // else the watch is about to tell of another claim
			v.freeClaim(s, st)
		}
	}
	v.forgetTerm(p)
	if me := v.nodes[v.self]; me != nil {
		me.toClaim.sortByKey() // bids follow this order, and a store finds keys faster that lie together
	}
}

// freeClaim takes a claim that stands from its holder.
func (v *view) freeClaim(s *slot, st foldContext) {
	v.countLoad(s, -1)
	v.detachHolder(s, s.lease)
	v.countLoad(s, +1)
	s.staleClaimRev, s.lost = s.claimRev, cmp.Or(s.lost, v.ended.loss(s.lease))
	v.updateSlot(s, st)
}

// covers tells whether nothing runs on a lease of the term any more.
func (p *endedTerm) covers(lease LeaseID) bool {
	n := int(lease & 0xffff)
	return slices.ContainsFunc(p.leases, func(s Span) bool { return s.First <= n && n <= s.Last })
}

// covers tells whether it is known that nothing runs on a lease any more.
func (o *endedTerms) covers(lease LeaseID) bool {
	past, ok := o.terms[lease.Term()]
	return ok && past.covers(lease)
}

func (o *endedTerms) loss(lease LeaseID) *loss { return o.terms[lease.Term()].loss }

// EndTerm has others take over what a term held whose process has ended some time ago, with all that it started: in one
// write, which says so in its node's key, and how. When that can't be, it revokes the leases as RevokeTerm does.
func EndTerm(ctx context.Context, store Store, g Guarded, how string, ago time.Duration) error {
	if g.Node == "" {
		return RevokeTerm(ctx, store, g.Leases())
	}
	marked, err := markTermOver(ctx, store, g.Node, g.Term, Over{Leases: []Span{{0, maxLeases}}, Ended: how, Silent: Duration(ago)})
	if err != nil || !marked {
		return errors.Join(RevokeTerm(ctx, store, g.Leases()), err)
	}
	return nil
}

// ownEnd is how one of this node's own terms has ended.
type ownEnd struct {
	lastAliveAt Instant // when its runners were last known to run
	reason      string  // Over.Reason; empty: no note is written
}

// endReasons are the values of Over.Reason, by the reason for which a term has ended.
var endReasons = map[string]string{
	endFenced:  "its leases were not renewed in time, so it stopped its resources",
	endLeaving: "it stopped without handing its resources off",
	endError:   "it could not go on following etcd, so it stopped its resources",
}

// recordTermEnd writes into this node's key why and when a term ended, before its leases are revoked. The revocation alone
// would look like a crash at this moment. A failure only makes the gaps of the next holders less exact.
//
// The note frees no claim. Bids that rewrite a claim would fail when the revocation deletes it.
func (l *Loop) recordTermEnd(ctx context.Context, term TermID, end ownEnd) {
	if end.reason == "" {
		return
	}
	silent := Duration(l.cfg.Clock().Sub(end.lastAliveAt).Round(time.Millisecond))
	_, _ = markTermOver(ctx, l.cfg.Store, l.cfg.Self.ID, term, Over{Leases: []Span{}, Silent: silent, Reason: end.reason})
}

// markTermOver writes into a node's key what is over of its term. It returns false when the key isn't there, is another
// term's, or has just been changed.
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
		return false, nil // the first note stands
	}
	over.Silent += Duration(time.Since(began).Round(time.Millisecond))
	n.Over = &over
	answer, err := store.Commit(ctx, []Op{{If: []Guard{{path, key.Rev}}, Path: path, Value: encodeNode(n), Lease: key.Lease}})
	if errors.Is(err, ErrLeaseNotFound) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("say that node %s is over: %w", node, err)
	}
	return answer.Results[0].Done, nil
}

// A machine that is lost says nothing, and the store deletes what was on its leases only after a whole TTL. But its
// runners are over before that: trust in a lease ends some seconds after its last renewal, for good. So each node looks
// after another one, its ward, and asks the store when that was last heard of. Once this is longer ago than its runners
// can have gone on, it writes into the ward's key that the term is over, and all take what was there.
//
// Whatever can't be proven so is left to expire.

// defaultSlack is what a node leaves between the end of a lost node's runners and the next ones' start.
const defaultSlack = 300 * time.Millisecond

// silence returns for how long the store must not have heard of a node before others take what it holds: a lease is
// trusted for a window from when its last renewal was sent, the watchdog looks now and then, and its clock may be slow.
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

// peerMonitor is the node that this one looks after.
type peerMonitor struct {
	term        TermID
	busy        bool      // something is being asked or written about it
	nextPollAt  Instant   // when to ask next
	late        bool      // it has missed renewals: all its leases are asked about
	leases      []LeaseID // that were asked about last
	silentSince Instant   // the store has heard of none of them since
	polledAt    Instant   // when that was last confirmed
	aliveAt     Instant   // the store has heard of one of them since
}

// monitorPeer asks about the next node in order of id that allows an early takeover, whether or not this one does.
// When that is over, the one after it is next, so several that are lost together are found one after the other.
func (l *Loop) monitorPeer(now Instant) {
	m, p := &l.monitor, l.view.peerToMonitor(l.cfg.Self.ID)
	if m.busy || p == nil || !l.AllRead(FormOver) {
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

// onPeerSilence takes in what the store said when it was asked at an instant about leases of the ward.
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
	heard := now.Add(-silent)
	if slices.Equal(leases, m.leases) && silent > now.Sub(m.polledAt) { // else one may have been renewed since
		heard = min(heard, m.silentSince)
	}
	m.leases, m.silentSince, m.polledAt = leases, heard, polledAt
	m.aliveAt = max(m.aliveAt, polledAt.Add(-silent-time.Second)) // etcd rounds to whole seconds
	// A new leader gives every lease a whole TTL again, and the old one may have gone on to renew them for a while.
	if polledAt.Sub(heard) >= time.Duration(p.Silence) && s.Led >= time.Duration(p.TTL)+2*l.term.timing.election {
		l.markPeerOver(p, leases, now.Sub(min(heard, m.aliveAt)))
	}
}

// markPeerOver writes into the ward's key that nothing runs on its leases any more.
func (l *Loop) markPeerOver(p *peer, leases []LeaseID, silent time.Duration) {
	m := &l.monitor
	m.busy = true
	numbers := make([]int, len(leases))
	for i, id := range leases {
		numbers[i] = int(id & 0xffff)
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

// peerToMonitor returns the first node that allows an early takeover after node id, in cyclic order of id; nil if no other
// node does.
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
