//go:build linux

package campaign

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"time"
)

// An etcd leader that resumes after a long pause finds all leases expired. Whether it revokes them depends on two
// races, which the fault decides with decoy leases that expire first. The leader takes expired leases oldest first, in
// batches of 500 every half second, and revokes 16 of a batch at a time.
//
//   - A batch is dropped if it comes before the leader's first tick. The first batch therefore has only decoys.
//   - Revocations that the leader proposes while in office are lost with its log. So the second batch begins with 16
//     decoys, and the leader stays cut off until it has stepped down. When these 16 time out, it forwards the rest of
//     the batch to its successor, which applies them.

const (
	decoyCount = 500 + 16
	decoyTTL   = ttl - time.Second
	// proposalTimeout is how long etcd waits for the result of a proposal.
	proposalTimeout = 5*time.Second + 2*electionTimeout
	// stopDelay is how long the pair's resources take to stop, and so the time that the standby has to rejoin.
	stopDelay = 3 * time.Second
)

// pauseLeaderWithNode pauses etcd's leader, a node and the pair's standby until all leases have expired on that leader.
// Healing resumes the leader, and then the node and the standby as soon as the leader has revoked the claims of the
// pair's holder.
func pauseLeaderWithNode(c *campaign, f injection, rng *rand.Rand) (func() error, error) {
	holderNode := 1 + rng.IntN(nodeCount)
	p, err := c.startPair(f.name, holderNode, stopDelay)
	if err != nil {
		return nil, err
	}
	leader, err := c.findLeader()
	if err != nil {
		return p.close, err
	}
	c.grantDecoys(leader)
	f.node = nextNode(holderNode)
	resumeNode, err := freezeNode(c, f, rng)
	if err != nil {
		return p.close, err
	}
	c.must(p.standby.cmd.Process.Signal(syscall.SIGSTOP))
	thaw, pausedAt := c.freezeMember(leader), time.Now()
	return func() error {
		c.sleepUntil(pausedAt, p.claimTTL)
		c.must(c.resumeCutOff(leader))
		survived := p.isInside(p.firstRuns...)
		revoked := survived && c.awaitCondition(proposalTimeout+slack, p.hasLostClaims)
		c.must(errors.Join(p.standby.cmd.Process.Signal(syscall.SIGCONT), resumeNode()))
		switch {
		case !survived:
			c.reportNoEffect(f.name, "the holder had lost its resources before the old leader resumed")
		case !revoked:
			c.reportNoEffect(f.name, "the old leader did not revoke the holder's claims")
		default:
			p.logRejoin()
		}
		c.must(errors.Join(thaw(), c.restartNodes(), c.awaitProposals(leader)))
		p.requireRunning(p.claimTTL*5/4 + slack)
		c.logf("the holder has kept its lock: %v", p.isInside(p.firstLock))
		return p.close()
	}, c.network.cutLinks(memberMachine(leader), peerMachines(leader)...)
}

// hasLostClaims reports whether the claim of one of the holder's first runs is gone.
func (p *pair) hasLostClaims() bool {
	claims := p.readClaims()
	return slices.ContainsFunc(p.firstRuns, func(run holdEvent) bool { return !slices.Contains(claims, run) })
}

// logRejoin waits until the standby has rejoined, and logs whether the holder was still stopping then. Call it right
// after the holder has lost its claims.
func (p *pair) logRejoin() {
	began := time.Now()
	const timeToBid = 500 * time.Millisecond
	rejoined := p.c.awaitCondition(stopDelay-timeToBid, func() bool {
		term := p.readNode(standbyID).Term
		return term != 0 && term != p.standbyTerm
	})
	rejoinedAt := time.Since(began)
	if !rejoined || rejoinedAt > stopDelay-timeToBid || !p.isInside(p.firstRuns...) {
		p.c.reportNoEffect(p.fault, "the standby rejoined too late to overlap with the holder")
		return
	}
	p.c.awaitCondition(stopDelay+slack, func() bool { return !p.isInside(p.firstRuns...) })
	p.c.logf("the old leader has revoked live claims; the standby rejoined %.1fs later, and the holder's resources ran for %.1fs",
		rejoinedAt.Seconds(), time.Since(began).Seconds())
}

// grantDecoys grants the decoy leases through a member, concurrently, so that none expires before the pause. It only
// logs a failure, because the fault may still take effect.
func (c *campaign) grantDecoys(member int) {
	ctx, cancel := context.WithTimeout(c.ctx, attemptTimeout)
	defer cancel()
	errs := make([]error, decoyCount)
	var grants sync.WaitGroup
	for i := range errs {
		grants.Go(func() { _, errs[i] = c.clients[member].Grant(ctx, int64(decoyTTL/time.Second)) })
	}
	grants.Wait()
	if err := cmp.Or(errs...); err != nil {
		c.logf("grant decoy leases: %v", err)
	}
}

// resumeCutOff resumes a paused leader that is cut off from its peers, and restores its links once it has stepped down.
func (c *campaign) resumeCutOff(leader int) error {
	c.etcd.Members[leader].Cont()
	steppedDown := c.awaitCondition(retryTimeout, func() bool {
		leads, err := readMemberMetric(c.etcd, leader, "etcd_server_is_leader")
		return err == nil && leads == 0
	})
	if !steppedDown {
		return fmt.Errorf("resume member %d: it still leads after %v without a quorum", leader, retryTimeout)
	}
	c.logf("member %d has resumed and stepped down", leader)
	return errors.Join(c.network.abortConnections(memberMachine(leader), peerMachines(leader)...), c.network.restoreLinks())
}
