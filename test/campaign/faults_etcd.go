//go:build linux

package campaign

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func etcdFaults() []fault {
	return []fault{
		{
			name: "etcd follower frozen", description: "SIGSTOP to a member that doesn't lead, for longer than the TTL",
			target: hitsEtcd, bound: boundImmediate, minDuration: ttl + time.Second, inject: freezeFollower,
		},
		{
			name: "etcd leader frozen", description: "SIGSTOP to the leader, for longer than the TTL; it wakes up believing that it still leads, " +
				"and often revokes live leases. No node starts until that is over",
			target: hitsEtcd, startsNodes: true, healsFirst: true, bound: boundExpiry, minDuration: ttl + time.Second, inject: freezeLeader,
		},
		{
			name: "etcd leader killed", description: "SIGKILL to the leader, which is started again at the end",
			target: hitsEtcd, startsNodes: true, bound: boundExpiry, inject: killLeader,
		},
		{
			name: "etcd without a majority", description: "SIGKILL to two of three members, for longer than the TTL, before which nodes must let go of everything",
			target: hitsEtcd, startsNodes: true, bound: boundRejoin, minDuration: ttl + 2*time.Second, blocksWrites: true, inject: killMajority,
		},
		{
			name: "etcd's disks slow", description: "every member can write thirty times a second only, for longer than the TTL",
			target: hitsEtcd, startsNodes: true, bound: 2 * boundRejoin, minDuration: ttl + 2*time.Second, needs: needsDisks, inject: slowDisks,
		},
		{
			name: "compacted behind a watch", description: "the follower that most nodes watch is frozen while much is written and compacted, and another member defragmented",
			target: hitsEtcd, bound: 2 * boundImmediate, minDuration: 3 * time.Second, inject: compactBehindWatch,
		},
	}
}

func freezeFollower(c *campaign, _ injection, rng *rand.Rand) (func() error, error) {
	follower, err := c.pickFollower(rng)
	if err != nil {
		return nil, err
	}
	return c.freezeMember(follower), nil
}

func freezeLeader(c *campaign, _ injection, _ *rand.Rand) (func() error, error) {
	leader, err := c.findLeader()
	if err != nil {
		return nil, err
	}
	const expiries = "etcd_debugging_server_lease_expired_total"
	before, err := c.readMemberMetric(leader, expiries)
	thaw := c.freezeMember(leader)
	return func() error {
		if err := errors.Join(thaw(), c.awaitProposals(leader)); err != nil {
			return err
		}
		after, err := c.readMemberMetric(leader, expiries)
		c.logf("the old leader has revoked %d leases", after-before)
		_ = c.requireConverged("the old leader resumed", time.Now(), 0, boundCooldown) // it records a violation itself
		return err
	}, err
}

// awaitProposals returns when a member has no write under way. A resumed leader's first revocations may hang for 7 s,
// and the rest follow then.
func (c *campaign) awaitProposals(member int) error {
	for c.ctx.Err() == nil {
		c.pollDelay()
		if pending, err := c.readMemberMetric(member, "etcd_server_proposals_pending"); err != nil || pending == 0 {
			return err
		}
	}
	return c.ctx.Err()
}

// readMemberMetric returns a metric without labels from a member of etcd.
func (c *campaign) readMemberMetric(member int, name string) (value int, err error) {
	response, err := http.Get(c.etcd.Members[member].Endpoint + "/metrics")
	if err != nil {
		return 0, fmt.Errorf("ask member %d: %w", member, err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err == nil {
		_, rest, _ := strings.Cut(string(text), "\n"+name+" ")
		_, err = fmt.Sscan(rest, &value)
	}
	if err != nil {
		return 0, fmt.Errorf("read %s of member %d: %w", name, member, err)
	}
	return value, nil
}

func (c *campaign) freezeMember(i int) (thaw func() error) {
	c.logf("member %d is frozen", i)
	c.memberDown[i] = true
	c.etcd.Members[i].Stop()
	return func() error {
		c.etcd.Members[i].Cont()
		return c.awaitMembers(i)
	}
}

func killLeader(c *campaign, _ injection, _ *rand.Rand) (func() error, error) {
	leader, err := c.findLeader()
	if err != nil {
		return nil, err
	}
	return c.killMembers(leader), nil
}

func (c *campaign) killMembers(members ...int) (restart func() error) {
	for _, i := range members {
		c.logf("member %d is killed", i)
		c.memberDown[i] = true
		c.etcd.Members[i].Kill()
	}
	return func() error {
		for _, i := range members {
			c.etcd.Members[i].Restart()
		}
		return c.awaitMembers(members...)
	}
}

// awaitMembers waits until members answer again.
func (c *campaign) awaitMembers(members ...int) error {
	for _, i := range members {
		c.etcd.Members[i].WaitReady()
		delete(c.memberDown, i)
	}
	return nil
}

func killMajority(c *campaign, _ injection, rng *rand.Rand) (func() error, error) {
	dead := rng.Perm(len(c.etcd.Members))[:2]
	restart := c.killMembers(dead...)
	began := time.Now()
	for since := time.Duration(0); len(c.liveConns()) > 0; since = time.Since(began) {
		if since > ttl {
			c.addViolation(checkTrust, fmt.Errorf("%d connections are open %v after etcd had lost its majority", len(c.liveConns()), since))
			break
		}
		c.pollDelay()
	}
	c.logf("all was let go %v after the majority was lost", time.Since(began).Round(time.Millisecond))
	return restart, nil
}

// slowWriteRate is below the fifty that the makers of etcd ask of a disk at least: etcd then takes a quarter of a second
// to delete a lease.
const slowWriteRate = 30

func slowDisks(c *campaign, _ injection, _ *rand.Rand) (func() error, error) {
	heal := func() error { return c.limitDisks(0) }
	if err := c.limitDisks(slowWriteRate); err != nil {
		return heal, err
	}
	return heal, c.verifySlowDisks()
}

// limitDisks limits every member to a number of writes a second; 0 lifts the limit.
func (c *campaign) limitDisks(writes int) error {
	var errs []error
	for i, m := range c.etcd.Members {
		errs = append(errs, c.disks.limitWrites(i, m.PID(), writes))
	}
	return errors.Join(errs...)
}

// verifySlowDisks sees to it that etcd has become slow.
func (c *campaign) verifySlowDisks() error {
	began := time.Now()
	for range 5 {
		_, err := retry(c, func(ctx context.Context, client *clientv3.Client) (*clientv3.PutResponse, error) {
			return client.Put(ctx, "/campaign", "")
		})
		if err != nil {
			return fmt.Errorf("slow down disks: %w", err)
		}
	}
	took := time.Since(began) / 5
	c.logf("a put takes %v now", took.Round(time.Millisecond))
	if took < time.Second/slowWriteRate {
		return fmt.Errorf("slow down disks: a put takes %v all the same", took)
	}
	return nil
}

// findLeader returns the member that leads, as those that answer say.
func (c *campaign) findLeader() (int, error) {
	status, err := retry(c, func(ctx context.Context, client *clientv3.Client) (*clientv3.StatusResponse, error) {
		status, err := client.Status(ctx, client.Endpoints()[0])
		if err == nil && status.Leader == 0 {
			err = errors.New("there is no leader")
		}
		return status, err
	})
	if err != nil {
		return 0, fmt.Errorf("find leader: %w", err)
	}
	for i, id := range c.memberIDs {
		if id == status.Leader {
			return i, nil
		}
	}
	return 0, fmt.Errorf("find leader: no member has the id %x", status.Leader)
}

func (c *campaign) pickFollower(rng *rand.Rand) (int, error) {
	leader, err := c.findLeader()
	return (leader + 1 + rng.IntN(len(c.etcd.Members)-1)) % len(c.etcd.Members), err
}

func compactBehindWatch(c *campaign, _ injection, rng *rand.Rand) (func() error, error) {
	watched, err := c.mostWatchedMember()
	if err == nil {
		err = c.ensureFollower(watched)
	}
	if err != nil {
		return nil, fmt.Errorf("find whom nodes watch: %w", err)
	}
	thaw := c.freezeMember(watched)
	return func() error {
		c.logf("%v times, so far, a node found that what it watched was compacted", c.sumMetric(`drm_watch_restarts_total{reason="compacted"}`))
		return thaw()
	}, c.compactAll(rng)
}

// mostWatchedMember returns the member with the most watches on it, as the members say.
func (c *campaign) mostWatchedMember() (most int, err error) {
	counts := make([]int, memberCount)
	for i := range counts {
		counts[i], err = c.readMemberMetric(i, "etcd_debugging_mvcc_watcher_total")
		if err != nil {
			return 0, err
		}
		if counts[i] > counts[most] {
			most = i
		}
	}
	c.logf("watches on the members: %v", counts)
	return most, nil
}

// ensureFollower sees to it that a member doesn't lead.
func (c *campaign) ensureFollower(member int) error {
	leader, err := c.findLeader()
	if err != nil || leader != member {
		return err
	}
	ctx, cancel := context.WithTimeout(c.ctx, attemptTimeout)
	defer cancel()
	_, err = c.clients[leader].MoveLeader(ctx, c.memberIDs[(leader+1)%memberCount])
	return err
}

// sumMetric adds a metric up over the nodes that answer.
func (c *campaign) sumMetric(metric string) (sum float64) {
	for _, n := range c.nodes {
		if !c.unreachable[n.ID] && isRunning(n) {
			m, err := n.Metrics(c.ctx)
			if err != nil {
				c.logf("%v", err) // it ends at this moment
			}
			sum += m[metric]
		}
	}
	return sum
}

// compactAll changes every resource, compacts all revisions, and defragments a member.
func (c *campaign) compactAll(rng *rand.Rand) error {
	if err := c.putResources(c.baseResources(), fmt.Sprintf(`, "subscribe": ["%d"]`, rng.Uint32())); err != nil {
		return err
	}
	var last int64
	for range 3 { // what is watched from the revision compacted is still there
		response, err := retry(c, func(ctx context.Context, client *clientv3.Client) (*clientv3.PutResponse, error) {
			return client.Put(ctx, "/campaign", "")
		})
		if err != nil {
			return err
		}
		last = response.Header.Revision
	}
	_, err := retry(c, func(ctx context.Context, client *clientv3.Client) (*clientv3.DefragmentResponse, error) {
		if _, err := client.Compact(ctx, last, clientv3.WithCompactPhysical()); err != nil {
			c.logf("compact: %v", err) // it was done by an attempt whose answer was lost, or follows here
		}
		return client.Defragment(ctx, client.Endpoints()[0])
	})
	return err
}
