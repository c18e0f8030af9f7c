package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/drm-cluster/drm/internal/times"
)

// An etcd leader that was paused for longer than a TTL finds all leases expired when it resumes, and may revoke them
// although its successor has been renewing them. Holders would then still run while their keys are free.
//
// That leader doesn't know the leases granted since it was deposed. So after each election, a node moves its key to a
// new lease, and so does the holder of a lock (lockleases.go). Claims can't move, because a write changes their epoch.
// But with their node's key in place, revoked claims count as deleted under a live holder, and others wait (blindFor).

// nodeLeaseMove is the state of the replacement of an inherited node lease.
type nodeLeaseMove struct {
	next     *lease // granted, and not yet seen to carry the node's key
	used     bool   // the key may be on next
	granting bool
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
		l.publish(func(*Node) {})
	default:
		l.term.promote(m.next)
		old.lose(errReplaced)
		old.retired = true
		l.failures.changed = l.failures.changed || len(l.failures.own) > 0 // their key goes with the old lease
		*m = nodeLeaseMove{}
	}
}

func (l *Loop) grantNextNodeLease() {
	m := &l.leaseMove
	m.granting = true
	l.grantFor(l.term.timing.ttl, func(next *lease, _ error) {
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
