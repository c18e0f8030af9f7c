package cluster_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
)

// runChecker observes every run on every node without delay, compares it with the store's state at that moment, and
// records safety violations.
type runChecker struct {
	store         *clustertest.Memory
	deletionGrace time.Duration // how long a node may run a resource whose claim was deleted: 5/4 of a TTL of 8 s
	// minLeaseLeft is the required time between the end of a runner and the earliest deletion of its claim. With a TTL
	// of 8 s it is the margin of 2 elections and 1 s, plus the extra second of claim leases.
	minLeaseLeft time.Duration

	mu          sync.Mutex
	live        map[cluster.Key]entry
	last        map[cluster.Key]int64 // highest epoch ever run
	manualEdits map[cluster.Key]manualEdit
	runs        int
	problems    []string
}

type entry struct {
	by    *process
	epoch int64
	since cluster.Instant
	claim cluster.Claim // as passed to the runner
}

// manualEdit records that an operator changed a claim without its holder's knowledge. The holder may keep running until
// it notices.
type manualEdit struct {
	rev     int64
	until   cluster.Instant
	visible bool // a later listing shows it, so it excuses no other node
}

// process is one lifetime of a node's process. Once it is dead, the actions of its goroutines are ignored. The
// runChecker's mutex guards it.
type process struct {
	name        string
	dead        bool
	listed      int64           // revision of its first listing
	misledUntil cluster.Instant // until when it may act on the acks of a deposed leader
}

func newRunChecker(store *clustertest.Memory) *runChecker {
	return &runChecker{
		store: store, deletionGrace: 10 * time.Second, minLeaseLeft: 4 * time.Second,
		live: map[cluster.Key]entry{}, last: map[cluster.Key]int64{}, manualEdits: map[cluster.Key]manualEdit{},
	}
}

// begin records and verifies the start of a runner.
func (l *runChecker) begin(p *process, c cluster.Claim) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if p.dead {
		return
	}
	l.runs++
	if other, held := l.live[c.Key]; held && !l.listedAfterEdit(p, c.Key) {
		l.problem("%s runs on %s at epoch %d and on %s at epoch %d", c.Key, other.by.name, other.epoch, p.name, c.Epoch)
	}
	if c.Epoch <= l.last[c.Key] {
		l.problem("%s runs on %s at epoch %d after epoch %d", c.Key, p.name, c.Epoch, l.last[c.Key])
	}
	l.last[c.Key] = max(l.last[c.Key], c.Epoch)
	l.live[c.Key] = entry{p, c.Epoch, l.store.Now(), c}
	l.verify("begins to run", p, c)
}

// end records and verifies the return of a runner. Its claim may change only after this.
func (l *runChecker) end(p *process, c cluster.Claim) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if p.dead {
		return
	}
	l.verify("still ran", p, c)
	if e := l.live[c.Key]; e.by == p && e.epoch == c.Epoch {
		delete(l.live, c.Key)
	}
}

// verify checks that a run's claim exists in the store, with the run's epoch and on a lease that will not expire soon.
func (l *runChecker) verify(what string, p *process, c cluster.Claim) {
	claim, _ := l.store.Get(cluster.ClaimPath(c.Key))
	left, exists := l.store.TimeToLive(claim.Lease)
	m := l.manualEdits[c.Key]
	switch {
	case c.Epoch < m.rev && l.store.Now() <= m.until:
	case claim.Rev != c.Epoch:
		l.problem("%s %s on %s at epoch %d though its claim in the store is at %d", c.Key, what, p.name, c.Epoch, claim.Rev)
	case released(claim.Value):
		l.problem("%s %s on %s at epoch %d under a claim that says that it is released", c.Key, what, p.name, c.Epoch)
	case !exists && l.minLeaseLeft > 0 || left < l.minLeaseLeft && !l.isMisled(p):
		l.problem("%s %s on %s at epoch %d with only %v left on lease %s", c.Key, what, p.name, c.Epoch, left, claim.Lease)
	}
}

// recordDeposedLeader records that p is connected to a leader that is deposed now.
func (l *runChecker) recordDeposedLeader(p *process) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p.misledUntil = l.store.Now().Add(9 * time.Second) // the TTL, and the time to exit
}

// isMisled reports whether p may be acting on the acks of a deposed leader. Its keys must still exist then, but the
// time left on their leases says nothing: the new leader may have yet to extend them. The caller must hold l.mu.
func (l *runChecker) isMisled(p *process) bool { return l.store.Now() <= p.misledUntil }

// kill marks a process as dead and ends its runs. If the process exited by itself, they are verified as if they had
// returned.
func (l *runChecker) kill(p *process, itself bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if p.dead {
		return
	}
	p.dead = true
	for key, e := range l.live {
		if e.by != p {
			continue
		}
		if itself {
			l.verify("still ran", p, cluster.Claim{Key: key, Epoch: e.epoch})
		}
		delete(l.live, key)
	}
}

func (l *runChecker) isDead(p *process) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return p.dead
}

// editClaims applies an operator's edit of claims, and excuses their holders for as long as they may not know of it.
// Nodes that list during that time can't know either, so their overlapping runs are excused too.
func (l *runChecker) editClaims(do func() (keys []cluster.Key)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, key := range do() {
		l.manualEdits[key] = manualEdit{rev: l.store.Rev(), until: l.store.Now().Add(l.deletionGrace)}
	}
}

// revokeInherited calls revoke, which acts as a deposed leader, and returns the running resources whose claims are gone
// then. It excuses their holders as editClaims does, but no other node.
func (l *runChecker) revokeInherited(revoke func()) (lost []cluster.Key) {
	l.mu.Lock()
	defer l.mu.Unlock()
	revoke()
	for key := range l.live {
		if _, claimed := l.store.Get(cluster.ClaimPath(key)); !claimed {
			l.manualEdits[key] = manualEdit{rev: l.store.Rev(), until: l.store.Now().Add(l.deletionGrace), visible: true}
			lost = append(lost, key)
		}
	}
	return lost
}

// listedAfterEdit reports whether p listed too late to know of an operator's edit of key.
func (l *runChecker) listedAfterEdit(p *process, key cluster.Key) bool {
	m := l.manualEdits[key]
	return m.rev != 0 && !m.visible && m.rev <= p.listed && l.store.Now() <= m.until
}

// recordListing records that p begins a term at the store's current revision.
func (l *runChecker) recordListing(p *process) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p.listed = l.store.Rev()
}

func (l *runChecker) problem(format string, args ...any) {
	l.problems = append(l.problems, fmt.Sprintf(format, args...))
}

// report records a violation that another checker has found.
func (l *runChecker) report(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.problem(format, args...)
}

func (l *runChecker) found() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.problems)
}

// heldBy returns the process of each running resource.
func (l *runChecker) heldBy() map[cluster.Key]*process {
	l.mu.Lock()
	defer l.mu.Unlock()
	held := map[cluster.Key]*process{}
	for key, e := range l.live {
		held[key] = e.by
	}
	return held
}

// epochs returns the epoch of each running resource.
func (l *runChecker) epochs() map[cluster.Key]int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	running := map[cluster.Key]int64{}
	for key, e := range l.live {
		running[key] = e.epoch
	}
	return running
}

// claimOf returns the Claim of a resource's active run, or the zero Claim if there is none.
func (l *runChecker) claimOf(key cluster.Key) cluster.Claim {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.live[key].claim
}

// auditor follows the store's log and reports writes that the protocol forbids, regardless of what runners do.
type auditor struct {
	checker *runChecker
	nodes   map[string]cluster.Node
	names   map[cluster.TermID]string // the node of every term seen
	claims  map[cluster.Key]cluster.Record
	loads   map[cluster.LeaseID]int
	over    map[cluster.TermID]cluster.Over // every Over record seen
	freed   map[cluster.Key]bool            // claims that an Over record has freed, and that are unchanged since
	listed  []cluster.Record                // records of the current listing
}

// maxClaimsOnLease is the quota of a lease, plus the excess that rounding up each node's credit may cause.
const maxClaimsOnLease = 1000 + 5

func newAuditor(l *runChecker) *auditor {
	return &auditor{
		checker: l, nodes: map[string]cluster.Node{}, names: map[cluster.TermID]string{},
		claims: map[cluster.Key]cluster.Record{}, loads: map[cluster.LeaseID]int{}, over: map[cluster.TermID]cluster.Over{},
		freed: map[cluster.Key]bool{},
	}
}

// audit follows the store until ctx ends.
func (a *auditor) audit(ctx context.Context, store cluster.Store) {
	batches := make(chan cluster.Batch)
	go func() {
		defer close(batches)
		for ctx.Err() == nil {
			_ = store.Follow(ctx, batches) // after a restore, follow the restored store
		}
	}()
	for b := range batches {
		if b.Listing {
			a.relist(b)
			continue
		}
		for _, r := range b.Records {
			a.read(r)
		}
	}
}

// relist adopts the state from a listing without checking it, because the writes that led to it are unknown.
func (a *auditor) relist(b cluster.Batch) {
	a.listed = append(a.listed, b.Records...)
	if !b.Complete {
		return
	}
	quiet := newAuditor(newRunChecker(a.checker.store))
	quiet.names, quiet.over = a.names, a.over
	for _, r := range a.listed {
		quiet.read(r)
	}
	a.nodes, a.claims, a.loads, a.listed = quiet.nodes, quiet.claims, quiet.loads, nil
	clear(a.freed)
}

func (a *auditor) read(r cluster.Record) {
	place, err := cluster.ParsePath(r.Path)
	switch {
	case err != nil:
	case place.Family == "nodes":
		a.node(place.Node, r)
	case place.Family == "claims":
		a.claim(place.Key, r)
	}
}

func (a *auditor) node(id string, r cluster.Record) {
	was, there := a.nodes[id]
	if r.Deleted {
		delete(a.nodes, id)
		return
	}
	var now cluster.Node
	if err := json.Unmarshal(r.Value, &now); err != nil {
		a.checker.report("nodes/%s holds %q: %v", id, r.Value, err)
	}
	switch {
	case there && was.Term != now.Term && was.Over == nil:
		a.checker.report("nodes/%s was overwritten: term %x by term %x", id, was.Term, now.Term)
	case r.Lease.Term() != now.Term || r.Lease == now.Intake.Lease || a.loads[r.Lease] > 0:
		a.checker.report("nodes/%s is on lease %s, which is not its node lease", id, r.Lease)
	}
	a.nodes[id], a.names[now.Term] = now, id
	if now.Over != nil {
		a.over[now.Term] = *now.Over
	}
	if there {
		a.checkFreedClaims(id, was, now)
	}
}

// checkFreedClaims checks that a node's key is not overwritten while it is the only proof that claims are free. A node
// that lists afterwards would wait for their leases to expire.
func (a *auditor) checkFreedClaims(id string, was, now cluster.Node) {
	for key, claim := range a.claims {
		switch {
		case claim.Lease.Term() != was.Term:
		case was.Term != now.Term && a.freed[key]:
			a.checker.report("nodes/%s was overwritten while it proved that the claim of %s is free", id, key)
		case was.Over == nil && a.isOver(claim.Lease):
			a.freed[key] = true
		}
	}
}

func (a *auditor) claim(key cluster.Key, r cluster.Record) {
	was, there := a.claims[key]
	if there {
		a.loads[was.Lease]--
		delete(a.claims, key)
		delete(a.freed, key)
	}
	if r.Deleted {
		return
	}
	a.claims[key] = r
	a.loads[r.Lease]++
	switch {
	case r.Lease == 0:
		a.checker.report("the claim of %s was put on no lease", key)
	case a.loads[r.Lease] > maxClaimsOnLease:
		a.checker.report("%d claims are on lease %s", a.loads[r.Lease], r.Lease)
	case there && was.Lease.Term() != r.Lease.Term() && !a.isOver(was.Lease):
		a.handOff(key, was, r)
	}
}

// isOver reports whether an Over record covers lease, so that any node may take its claims.
func (a *auditor) isOver(lease cluster.LeaseID) bool {
	n := int(lease & 0xffff)
	return slices.ContainsFunc(a.over[lease.Term()].Leases, func(s cluster.Span) bool { return s.First <= n && n <= s.Last })
}

// handOff checks a write that moves a claim between nodes. Only the holder may make it, and only onto the intake lease
// that the target announces at that revision.
func (a *auditor) handOff(key cluster.Key, was, now cluster.Record) {
	var v cluster.ClaimValue
	if err := json.Unmarshal(now.Value, &v); err != nil {
		a.checker.report("the claim of %s holds %q: %v", key, now.Value, err)
	}
	to := a.nodes[v.Node]
	switch {
	case v.From == "" || v.From != a.names[was.Lease.Term()]:
		a.checker.report("the claim of %s, held by %s, was taken by %s", key, a.names[was.Lease.Term()], v.Node)
	case to.Leaving:
		a.checker.report("the claim of %s was handed to %s, which is leaving", key, v.Node)
	case to.Intake.Lease != now.Lease:
		a.checker.report("the claim of %s was handed to %s on lease %s, which names %s", key, v.Node, now.Lease, to.Intake.Lease)
	}
}
