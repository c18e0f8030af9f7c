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

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
)

func etcdFaults() []fault {
	return []fault{
		{
			name: "etcd follower frozen", description: "SIGSTOP to a follower, for longer than the TTL",
			target: hitsEtcd, bound: boundImmediate, minDuration: ttl + time.Second, inject: freezeFollower,
		},
		{
			name: "etcd leader frozen", description: "SIGSTOP to the leader, for longer than the TTL; it resumes as a stale leader " +
				"and often revokes live leases. Exited nodes restart at that moment",
			target: hitsEtcd, startsNodes: true, healsLast: true, bound: boundExpiry, minDuration: ttl + time.Second, inject: freezeLeader,
		},
		{
			name: "etcd leader starved in a partition", description: "the leader is cut off from the other members, with a node and " +
				"the holders of resources and locks. It runs only in short slices, so it stays in office and acknowledges renewals " +
				"after its successor was elected",
			target: hitsEtcd, startsNodes: true, alone: true, bound: boundExpiry, needs: needsNetwork, inject: starveLeader,
		},
		{
			name: "etcd leader paused with a node", description: "SIGSTOP to the leader, a node and a standby process, for longer than the TTL. The resumed leader " +
				"revokes live claims, and the standby rejoins while their holder takes 3 s to stop. That holder must keep its lock",
			target: hitsEtcd, startsNodes: true, alone: true, bound: 2 * boundExpiry, needs: needsNetwork, inject: pauseLeaderWithNode,
		},
		{
			name: "etcd leader killed", description: "SIGKILL to the leader, which is restarted afterwards",
			target: hitsEtcd, startsNodes: true, bound: boundExpiry, inject: killLeader,
		},
		{
			name: "etcd without a majority", description: "SIGKILL to two of three members, so quorum is lost for longer than the TTL. Nodes must stop all resources within the TTL",
			target: hitsEtcd, startsNodes: true, bound: boundRejoin, minDuration: ttl + 2*time.Second, blocksWrites: true, inject: killMajority,
		},
		{
			name: "etcd full", description: "the alarm NOSPACE is raised, so etcd rejects writes, for longer than the TTL",
			target: hitsEtcd, startsNodes: true, bound: boundRejoin, minDuration: ttl + 2*time.Second, blocksWrites: true, inject: fillEtcd,
		},
		{
			name: "etcd's disks slow", description: "every member is limited to 30 disk writes a second, for longer than the TTL",
			target: hitsEtcd, startsNodes: true, bound: 2 * boundRejoin, minDuration: ttl + 2*time.Second, needs: needsDisks, inject: slowDisks,
		},
		{
			name: "etcd member returns as its own cluster", description: "a follower is killed, and an empty etcd of one member starts at its address. " +
				"No node, lock holder or new `drm exec` may use it",
			target: hitsEtcd, startsNodes: true, healsLast: true, bound: boundImmediate, minDuration: ttl + time.Second, inject: startForeignMember,
		},
		{
			name: "responses to writes lost", description: "etcd applies all writes, but the nodes and lock holders get no response to one in four, " +
				"and none to the statuses of polls that fail briefly",
			target: hitsEtcd, startsNodes: true, bound: boundExpiry, minDuration: ttl + time.Second, inject: loseResponses,
		},
		{
			name: "compacted behind a watch", description: "the follower with the most watches is frozen while all resources are updated, the history is compacted and another member is defragmented",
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

// freezeLeader stops etcd's leader with SIGSTOP. Healing restarts exited nodes while the resumed member may be revoking
// live leases, and waits for those revocations, so that they don't reach into the next round.
func freezeLeader(c *campaign, _ injection, _ *rand.Rand) (func() error, error) {
	leader, err := c.findLeader()
	if err != nil {
		return nil, err
	}
	const expiries = "etcd_debugging_server_lease_expired_total"
	before, err := readMemberMetric(c.etcd, leader, expiries)
	thaw := c.freezeMember(leader)
	return func() error {
		if err := errors.Join(thaw(), c.restartNodes(), c.awaitProposals(leader)); err != nil {
			return err
		}
		after, err := readMemberMetric(c.etcd, leader, expiries)
		c.logf("the old leader has revoked %d leases", after-before)
		_ = c.requireConverged("the old leader resumed", time.Now(), boundCooldown) // it records a violation itself
		return err
	}, err
}

// awaitProposals waits until a member has no pending proposals. A resumed leader's first revocations may hang for 7 s,
// and the rest follow then.
func (c *campaign) awaitProposals(member int) error {
	for c.ctx.Err() == nil {
		c.pollDelay()
		if pending, err := readMemberMetric(c.etcd, member, "etcd_server_proposals_pending"); err != nil || pending == 0 {
			return err
		}
	}
	return c.ctx.Err()
}

// readMemberMetric returns a metric without labels from a member of etcd.
func readMemberMetric(etcd *etcdtest.Cluster, member int, name string) (value int, err error) {
	response, err := http.Get(etcd.Members[member].Endpoint + "/metrics")
	if err != nil {
		return 0, fmt.Errorf("read metrics of member %d: %w", member, err)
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

// freezeMember stops an etcd member with SIGSTOP, and returns a function that resumes it.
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

// killMembers kills etcd members, and returns a function that restarts them.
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

// awaitMembers waits until the members respond, and marks them as up.
func (c *campaign) awaitMembers(members ...int) error {
	for _, i := range members {
		c.etcd.Members[i].WaitReady()
		delete(c.memberDown, i)
	}
	return nil
}

// killMajority kills two members, and checks that all connections close within the TTL.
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
	c.logf("all resources stopped %v after quorum was lost", time.Since(began).Round(time.Millisecond))
	stopped := time.Now()
	return func() error {
		c.blackouts = append(c.blackouts, interval{stopped, time.Now()})
		return restart()
	}, nil
}

// fillEtcd raises the alarm with which a full etcd rejects writes.
func fillEtcd(c *campaign, _ injection, _ *rand.Rand) (func() error, error) {
	setAlarm := func(action pb.AlarmRequest_AlarmAction) error {
		c.etcdFull = action == pb.AlarmRequest_ACTIVATE
		_, err := retry(c, func(ctx context.Context, client *clientv3.Client) (*pb.AlarmResponse, error) {
			request := &pb.AlarmRequest{Action: action, Alarm: pb.AlarmType_NOSPACE, MemberID: c.memberIDs[0]}
			return pb.NewMaintenanceClient(client.ActiveConnection()).Alarm(ctx, request)
		})
		return err
	}
	return func() error { return setAlarm(pb.AlarmRequest_DEACTIVATE) }, setAlarm(pb.AlarmRequest_ACTIVATE)
}

// slowWriteRate is the writes per second of a throttled disk. It is below etcd's recommended minimum of 50, and makes
// revoking a lease take about 250 ms.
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
	c.disksSlow = writes > 0
	var errs []error
	for i, m := range c.etcd.Members {
		errs = append(errs, c.disks.limitWrites(i, m.PID(), writes))
	}
	return errors.Join(errs...)
}

// verifySlowDisks returns an error unless the throttling has slowed down etcd's puts.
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
		return fmt.Errorf("slow down disks: a put still takes only %v", took)
	}
	return nil
}

// findLeader returns the index of the leader, according to the members that are up.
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

// compactBehindWatch freezes the member with the most watchers, and compacts the revisions that they miss.
func compactBehindWatch(c *campaign, _ injection, rng *rand.Rand) (func() error, error) {
	watched, counts, err := findMostWatched(c.etcd)
	if err == nil {
		c.logf("watches on the members: %v", counts)
		err = c.ensureFollower(watched)
	}
	if err != nil {
		return nil, fmt.Errorf("find the most watched member: %w", err)
	}
	thaw := c.freezeMember(watched)
	return func() error {
		c.logf("watches restarted after a compaction so far: %v", c.sumMetric(`drm_watch_restarts_total{reason="compacted"}`))
		return thaw()
	}, c.compactAll(rng)
}

// findMostWatched returns the member whose metrics report the most watchers, and the number of each member.
func findMostWatched(etcd *etcdtest.Cluster) (most int, counts []int, err error) {
	counts = make([]int, memberCount)
	for i := range counts {
		counts[i], err = readMemberMetric(etcd, i, "etcd_debugging_mvcc_watcher_total")
		if err != nil {
			return 0, nil, err
		}
		if counts[i] > counts[most] {
			most = i
		}
	}
	return most, counts, nil
}

// ensureFollower moves the leadership to the next member if member is the leader.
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

// sumMetric returns the sum of a metric over the nodes that are running and reachable.
func (c *campaign) sumMetric(metric string) (sum float64) {
	for _, n := range c.nodes {
		if !c.unreachable[n.ID] && isRunning(n) {
			m, err := n.Metrics(c.ctx)
			if err != nil {
				c.logf("%v", err) // the node is just exiting
			}
			sum += m[metric]
		}
	}
	return sum
}

// compactAll updates every resource, compacts all revisions, and defragments a member.
func (c *campaign) compactAll(rng *rand.Rand) error {
	if err := c.putResources(c.baseResources(), fmt.Sprintf(`, "subscribe": ["%d"]`, rng.Uint32())); err != nil {
		return err
	}
	var last int64
	for range 3 { // a watch can still start at the compacted revision, so move past it
		response, err := retry(c, func(ctx context.Context, client *clientv3.Client) (*clientv3.PutResponse, error) {
			return client.Put(ctx, "/campaign", "")
		})
		if err != nil {
			return err
		}
		last = response.Header.Revision
	}
	c.compactedAt = last
	_, err := retry(c, func(ctx context.Context, client *clientv3.Client) (*clientv3.DefragmentResponse, error) {
		if _, err := client.Compact(ctx, last, clientv3.WithCompactPhysical()); err != nil {
			c.logf("compact: %v", err) // an earlier attempt may have succeeded, but its response was lost
		}
		return client.Defragment(ctx, client.Endpoints()[0])
	})
	return err
}
