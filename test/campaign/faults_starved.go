//go:build linux

package campaign

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// An etcd leader without a quorum steps down after 11 to 20 ticks of 100 ms, but it drops the ticks that it misses. A
// leader that runs only in short slices spends one or two ticks on each, so it acknowledges renewals long after its
// successor was elected.

const (
	// sliceInterval is how long a starved leader is stopped between two slices. It is well within the pair's trust of
	// 3.9 s, and four slices extend that trust beyond an election and the TTL of 8 s.
	sliceInterval = 2200 * time.Millisecond
	// sliceMargin is how long a slice lasts after the first renewal, so that the leader answers all that have queued
	// up.
	sliceMargin = 50 * time.Millisecond
	// probeTimeout limits the campaign's own requests during the fault, which must not delay the slices.
	probeTimeout = 400 * time.Millisecond
)

// starvation is the state of one injection of a starved leader.
type starvation struct {
	c      *campaign
	pair   *pair
	leader int              // index of the starved member
	lease  clientv3.LeaseID // on which the holder has the pair's lock

	// Times since the partition; 0: not yet.
	electedAt time.Duration // the successor was first seen
	renewedAt time.Duration // the starved member last renewed lease, after electedAt
	heldAt    time.Duration // the pair's holder was last seen inside its lock
}

// starveLeader cuts etcd's leader and the machine of a node off from the other members, and starves the leader until
// the pair's standby has the lock. That machine also runs a lock contender and the pair's holder. The standby's machine
// can still reach all members, and the remaining ones only the majority. Healing kills and restarts the leader, so that
// the revocations that it has queued don't reach into the next round.
func starveLeader(c *campaign, f injection, rng *rand.Rand) (func() error, error) {
	node := 1 + rng.IntN(nodeCount)
	p, err := c.startPair(f.name, node, 0)
	if err != nil {
		return nil, err
	}
	leader, err := c.findLeader()
	if err != nil {
		return p.close, err
	}
	c.logf("member %d is starved, and cut off with %s", leader, nodeID(node))
	c.markUnreachable(nodeID(node))
	s := &starvation{c: c, pair: p, leader: leader, lease: p.readLockLease()}
	return func() error {
		p.requireRunning(boundExpiry)
		restart := c.killMembers(leader)
		c.markReachable(nodeID(node))
		return errors.Join(p.close(), c.network.restoreLinks(), restart())
	}, s.run(node)
}

// run makes the partition, and lets the leader run in slices until the pair's lock has a new holder. It leaves the
// leader stopped.
func (s *starvation) run(node int) error {
	c, p := s.c, s.pair
	if err := c.network.cutLinks(node, peerMachines(s.leader)...); err != nil {
		return err
	}
	c.sleepUntil(time.Now(), time.Second) // the processes on that machine turn to the leader
	farSide := peerMachines(s.leader)
	for other := nextNode(nextNode(node)); other != node; other = nextNode(other) {
		farSide = append(farSide, other)
	}
	c.memberDown[s.leader] = true
	c.etcd.Members[s.leader].Stop()
	began := time.Now()
	if err := raisePriority(c.etcd.Members[s.leader].PID()); err != nil {
		c.logf("%v; the slices may be too short on a busy machine", err)
	}
	if err := c.network.cutLinks(memberMachine(s.leader), farSide...); err != nil {
		return err
	}
	stopped, bound := began, c.scaleLimit(boundRejoin)
	passedOn := c.awaitCondition(bound, func() bool {
		if s.electedAt == 0 && c.hasSuccessor(s.leader) {
			s.electedAt = time.Since(began)
		}
		if time.Since(stopped) >= sliceInterval {
			if s.runSlice() && s.electedAt > 0 {
				s.renewedAt = time.Since(began)
			}
			stopped = time.Now()
		}
		if p.isInside(p.firstLock) {
			s.heldAt = time.Since(began)
		}
		return lastEntry(p.readEvents(), pairLock) != p.firstLock
	})
	if !passedOn {
		return fmt.Errorf("the pair's lock has no new holder %v after the partition", bound)
	}
	s.logEffect(time.Since(began))
	return nil
}

// runSlice resumes the leader until it has renewed the lease of the pair's lock, or for probeTimeout at most, and
// reports whether it has.
func (s *starvation) runSlice() bool {
	member := s.c.etcd.Members[s.leader]
	member.Cont()
	defer member.Stop()
	ctx, cancel := context.WithTimeout(s.c.ctx, probeTimeout)
	defer cancel()
	for ; ctx.Err() == nil; time.Sleep(5 * time.Millisecond) {
		// etcd rounds the TTL down, so this holds for a second after a renewal, which is less than sliceInterval.
		if left, err := s.c.clients[s.leader].TimeToLive(ctx, s.lease); err == nil && left.TTL > 0 && left.TTL >= left.GrantedTTL-1 {
			time.Sleep(sliceMargin)
			return true
		}
	}
	return false
}

// raisePriority gives the threads of a stopped process a high scheduling priority. On a busy machine, the leader would
// otherwise spend its slices waiting for a processor.
func raisePriority(pid int) error {
	threads, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	for i := 0; err == nil && i < len(threads); i++ {
		id, _ := strconv.Atoi(threads[i].Name()) // the kernel names each entry by its thread ID
		err = syscall.Setpriority(syscall.PRIO_PROCESS, id, -15)
	}
	if err != nil {
		return fmt.Errorf("raise the priority of process %d: %w", pid, err)
	}
	return nil
}

// logEffect logs what the starvation has achieved. passedOnAt is when the lock had its new holder.
func (s *starvation) logEffect(passedOnAt time.Duration) {
	if s.renewedAt == 0 {
		s.c.reportNoEffect(s.pair.fault, "the leader did not renew the lock's lease after a successor was elected")
		return
	}
	s.c.logf("a successor was elected after %.1fs, and the old leader renewed the lock for %.1fs; it was held for %.1fs, and passed on after %.1fs",
		s.electedAt.Seconds(), s.renewedAt.Seconds(), s.heldAt.Seconds(), passedOnAt.Seconds())
}

// hasSuccessor reports whether the member after old knows of a leader other than old.
func (c *campaign) hasSuccessor(old int) bool {
	ctx, cancel := context.WithTimeout(c.ctx, probeTimeout)
	defer cancel()
	client := c.clients[(old+1)%memberCount]
	status, err := client.Status(ctx, client.Endpoints()[0])
	return err == nil && status.Leader != 0 && status.Leader != c.memberIDs[old]
}
