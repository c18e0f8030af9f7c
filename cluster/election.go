package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
)

// An etcd leader that was paused for longer than a TTL finds all leases expired when it resumes, and may revoke them
// although its successor has been renewing them. Holders would then still run while their keys are free.
//
// That leader doesn't know the leases granted since it was deposed. So after each election, a node moves its key to a
// new lease, and so does the holder of a lock (Locker.replaceLeases). Claims can't move, because a write changes their
// epoch. They stay on inherited leases, and other nodes learn of a revocation in one of two ways:
//
//   - A node that watches sees claims deleted under a live holder, and waits for deletionCooldown.
//   - A node that lists afterwards sees no deletion. But the holder's key names the inherited leases that it uses,
//     until their runners have returned. If one of them has no claims, the node makes no bids (revocationWait).
//
// No runner starts on an inherited lease (Loop.advanceStopped), so every write of the key, however late, names all
// inherited leases that have runners.

// nodeLeaseMove is the state of the replacement of an inherited node lease.
type nodeLeaseMove struct {
	next     *lease // granted, and not yet seen to carry the node's key
	used     bool   // the key may be on next
	granting bool
	writing  bool // the node's cordon is being moved
	attempts int
	retryAt  Instant
}

var errReplaced = errors.New("the lease was replaced")

// leaseMoveDelay returns the delay after a failed attempt to move a key. The old leader may resume a TTL after it was
// paused, so the delay stays below a second at first. It grows only during a lasting fault, such as a full store.
func leaseMoveDelay(failures int) time.Duration {
	const attemptsPerLevel = 30
	return retryDelay(min(failures/attemptsPerLevel, maxBacklogLevel))
}

// nodeLease returns the lease on which this node puts its own keys.
func (l *Loop) nodeLease() *lease {
	if l.leaseMove.used {
		return l.leaseMove.next
	}
	return l.term.all()[0]
}

// replaceNodeLease takes the next step in moving the node's key off an inherited lease.
func (l *Loop) replaceNodeLease(now Instant) {
	m, old := &l.leaseMove, l.term.all()[0]
	switch {
	case !times.IsClosed(old.inherited) || m.granting:
	case m.next == nil:
		if now >= m.retryAt {
			l.grantNextNodeLease()
		}
	case !m.used && m.next.lost.Load():
		m.next = nil
	case !m.used && m.next.deadline() < old.deadline(): // a slow grant must not shorten the node's trust
	case l.view.peer(l.cfg.Self.ID).Lease != m.next.id:
		m.used = true
		l.updateNodeKey(func(*Node) {})
		l.grantAhead(0, now) // the older leases get no more bids
	case l.view.cordons[l.cfg.Self.ID].lease == old.id:
		l.moveCordon(now)
	default:
		l.term.promote(m.next)
		old.retireReplaced()
		// the signatures' key is deleted with the old lease
		l.failures.changed = l.failures.changed || len(l.failures.own) > 0
		*m = nodeLeaseMove{}
	}
}

// moveCordon moves a cordon that is meant to end with the node to the lease that now carries the node's key.
func (l *Loop) moveCordon(now Instant) {
	m, c, path := &l.leaseMove, l.view.cordons[l.cfg.Self.ID], CordonPath(l.cfg.Self.ID)
	if m.writing || now < l.requestRetryAt {
		return
	}
	m.writing = true
	value, _ := json.Marshal(c.Cordon) // it was decoded from JSON
	l.enqueue(request{
		op: Op{If: []Guard{{path, c.rev}}, Path: path, Value: value, Lease: m.next.id},
		then: func(Result, Answer, error) {
			m.writing = false
			l.backOffRequests() // until the view shows the result
		},
	})
}

// grantNextNodeLease requests the lease to which the node's key will move.
func (l *Loop) grantNextNodeLease() {
	m := &l.leaseMove
	m.granting = true
	l.grantLease(l.term.timing.ttl, func(next *lease, _ error) {
		m.next, m.granting = next, false
		m.retryAt = l.cfg.Clock().Add(leaseMoveDelay(m.attempts))
		m.attempts++
	})
}

// nodeLeaseLoss returns why a lease that may carry the node's key is lost, or nil.
func (l *Loop) nodeLeaseLoss() error {
	for _, c := range []*lease{l.term.all()[0], l.nodeLease()} {
		if c.lost.Load() {
			return context.Cause(c.ctx)
		}
	}
	return nil
}

// isInherited reports whether c was requested before the lease that this node's key is on or is moving to. Until the
// store has granted that lease, nothing counts as inherited, so an election in a full store changes nothing.
func (l *Loop) isInherited(c *lease) bool { return c.id < l.nodeLease().id }

// inheritedInUse returns the value for Node.Inherited. A hold lasts until its runner has returned, even if its claim is
// gone, so a revoked lease is in use until then.
func (l *Loop) inheritedInUse() []Span {
	var numbers []int
	for _, c := range l.term.all() {
		if c.claims > 0 && l.isInherited(c) {
			numbers = append(numbers, c.id.number())
		}
	}
	return toSpans(numbers, len(numbers))
}

// retireInherited retires the inherited leases that are unused, and removes them from the node's key. It waits until
// the view shows the moved key, and with it the claims that earlier requests have put on those leases.
func (l *Loop) retireInherited() {
	if l.leaseMove.used {
		return
	}
	for _, c := range l.term.all() {
		if l.isInherited(c) && c.claims+c.reserved == 0 && !c.intake && !c.lost.Load() {
			c.retireReplaced()
		}
	}
	if !slices.Equal(l.view.peer(l.cfg.Self.ID).Inherited, l.inheritedInUse()) {
		l.updateNodeKey(func(*Node) {})
	}
}

// retireReplaced ends the renewals of a lease that a newer one has replaced, so that retireLeases revokes it.
func (l *lease) retireReplaced() {
	l.lose(errReplaced)
	l.retired = true
}

// revocationWait is a view's reason to make no bids: a listing has shown inherited leases without claims. The listing
// doesn't show which resources they carried, so the wait applies to all.
type revocationWait struct {
	// leases has the end of the wait for each such lease. An entry lasts for as long as the lease is named, so that
	// another listing doesn't prolong its wait.
	leases map[LeaseID]Instant
	holder *peer   // the owner of the lease with the longest wait; nil: there is no wait
	until  Instant // the end of that wait
}

// startRevocationWaits starts a wait for each lease that a live peer names as inherited and that has no claims. It is
// called after a listing.
func (v *view) startRevocationWaits(now Instant) {
	for _, p := range v.members {
		found := false
		for _, s := range p.Inherited {
			for n := max(s.First, 0); n <= min(s.Last, maxLeases); n++ {
				if id := p.Term.Lease(n); v.leases[id] == 0 && v.revoked.leases[id] == 0 {
					v.revoked.leases[id], found = now.Add(deletionCooldown(p)), true
				}
			}
		}
		if found {
			v.events = append(v.events, Event{Type: TermWaiting, Node: p.id, Err: fmt.Errorf(
				"claim resources: %s", describeRevocation(p, deletionCooldown(p)))})
		}
	}
}

// updateRevocationWait ends the wait for each lease whose time is up, whose owner is gone or doesn't name it any more,
// or that has a claim after all.
func (v *view) updateRevocationWait(now Instant) {
	w := &v.revoked
	w.holder, w.until = nil, 0
	for id, until := range w.leases {
		switch p := v.terms[id.Term()]; {
		case p == nil || !p.isPresent() || !spansCover(p.Inherited, id) || v.leases[id] > 0:
			delete(w.leases, id)
		case until > max(now, w.until):
			w.holder, w.until = p, until
		}
	}
}

// describeRevocation returns a human-readable sentence on why bids wait for holder, for up to wait.
func describeRevocation(holder *peer, wait time.Duration) string {
	return fmt.Sprintf("node %s may still be running resources whose claims etcd's former leader has revoked; "+
		"waiting up to %s for it to stop them", holder.id, wait.Round(time.Millisecond))
}
