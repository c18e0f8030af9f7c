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
			name: "etcd follower frozen", does: "SIGSTOP to a member that doesn't lead, for longer than the TTL",
			hits: hitsEtcd, bound: atOnce, least: ttl + time.Second, make: freezeFollower,
		},
		{
			name: "etcd leader frozen", does: "SIGSTOP to the leader, for longer than the TTL; it wakes up believing that it still leads, " +
				"and often revokes live leases. No node starts until that is over",
			hits: hitsEtcd, starts: true, endsFirst: true, bound: expired, least: ttl + time.Second, make: freezeLeader,
		},
		{
			name: "etcd leader killed", does: "SIGKILL to the leader, which is started again at the end",
			hits: hitsEtcd, starts: true, bound: expired, make: killLeader,
		},
		{
			name: "etcd without a majority", does: "SIGKILL to two of three members, for longer than the TTL, before which nodes must let go of everything",
			hits: hitsEtcd, starts: true, bound: rejoining, least: ttl + 2*time.Second, fatal: true, make: killMajority,
		},
		{
			name: "etcd's disks slow", does: "every member can write thirty times a second only, for longer than the TTL",
			hits: hitsEtcd, starts: true, bound: 2 * rejoining, least: ttl + 2*time.Second, needs: needsDisks, make: slowDisks,
		},
		{
			name: "compacted behind a watch", does: "the follower that most nodes watch is frozen while much is written and compacted, and another member defragmented",
			hits: hitsEtcd, bound: 2 * atOnce, least: 3 * time.Second, make: compact,
		},
	}
}

func freezeFollower(c *campaign, _ card, chance *rand.Rand) (func() error, error) {
	follower, err := c.follower(chance)
	if err != nil {
		return nil, err
	}
	return c.freezeMember(follower), nil
}

func freezeLeader(c *campaign, _ card, _ *rand.Rand) (func() error, error) {
	leader, err := c.leader()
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
		c.say("the old leader has revoked %d leases", after-before)
		_ = c.untilCalm("the old leader resumed", time.Now(), 0, rested) // it records a violation itself
		return err
	}, err
}

// awaitProposals returns when a member has no write under way. A resumed leader's first revocations may hang for 7 s,
// and the rest follow then.
func (c *campaign) awaitProposals(member int) error {
	for c.ctx.Err() == nil {
		c.tick()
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
	c.say("member %d is frozen", i)
	c.ill[i] = true
	c.etcd.Members[i].Stop()
	return func() error {
		c.etcd.Members[i].Cont()
		return c.recovered(i)
	}
}

func killLeader(c *campaign, _ card, _ *rand.Rand) (func() error, error) {
	leader, err := c.leader()
	if err != nil {
		return nil, err
	}
	return c.killMembers(leader), nil
}

func (c *campaign) killMembers(members ...int) (restart func() error) {
	for _, i := range members {
		c.say("member %d is killed", i)
		c.ill[i] = true
		c.etcd.Members[i].Kill()
	}
	return func() error {
		for _, i := range members {
			c.etcd.Members[i].Restart()
		}
		return c.recovered(members...)
	}
}

// recovered waits until members answer again.
func (c *campaign) recovered(members ...int) error {
	for _, i := range members {
		c.etcd.Members[i].WaitReady()
		delete(c.ill, i)
	}
	return nil
}

func killMajority(c *campaign, _ card, chance *rand.Rand) (func() error, error) {
	dead := chance.Perm(len(c.etcd.Members))[:2]
	restart := c.killMembers(dead...)
	began := time.Now()
	for since := time.Duration(0); len(c.shown()) > 0; since = time.Since(began) {
		if since > ttl {
			c.violated(checkTrust, fmt.Errorf("%d connections are open %v after etcd had lost its majority", len(c.shown()), since))
			break
		}
		c.tick()
	}
	c.say("all was let go %v after the majority was lost", time.Since(began).Round(time.Millisecond))
	return restart, nil
}

// writesASecond is below the fifty that the makers of etcd ask of a disk at least: etcd then takes a quarter of a second
// to delete a lease.
const writesASecond = 30

func slowDisks(c *campaign, _ card, _ *rand.Rand) (func() error, error) {
	heal := func() error { return c.limitDisks(0) }
	if err := c.limitDisks(writesASecond); err != nil {
		return heal, err
	}
	return heal, c.slowly()
}

// limitDisks limits every member to a number of writes a second; 0 lifts the limit.
func (c *campaign) limitDisks(writes int) error {
	var errs []error
	for i, m := range c.etcd.Members {
		errs = append(errs, c.disks.slow(i, m.PID(), writes))
	}
	return errors.Join(errs...)
}

// slowly sees to it that etcd has become slow.
func (c *campaign) slowly() error {
	began := time.Now()
	for range 5 {
		_, err := retried(c, func(ctx context.Context, client *clientv3.Client) (*clientv3.PutResponse, error) {
			return client.Put(ctx, "/campaign", "")
		})
		if err != nil {
			return fmt.Errorf("slow down disks: %w", err)
		}
	}
	took := time.Since(began) / 5
	c.say("a put takes %v now", took.Round(time.Millisecond))
	if took < time.Second/writesASecond {
		return fmt.Errorf("slow down disks: a put takes %v all the same", took)
	}
	return nil
}

// leader returns the member that leads, as those that answer say.
func (c *campaign) leader() (int, error) {
	status, err := retried(c, func(ctx context.Context, client *clientv3.Client) (*clientv3.StatusResponse, error) {
		status, err := client.Status(ctx, client.Endpoints()[0])
		if err == nil && status.Leader == 0 {
			err = errors.New("there is no leader")
		}
		return status, err
	})
	if err != nil {
		return 0, fmt.Errorf("find leader: %w", err)
	}
	for i, id := range c.ids {
		if id == status.Leader {
			return i, nil
		}
	}
	return 0, fmt.Errorf("find leader: no member has the id %x", status.Leader)
}

func (c *campaign) follower(chance *rand.Rand) (int, error) {
	leader, err := c.leader()
	return (leader + 1 + chance.IntN(len(c.etcd.Members)-1)) % len(c.etcd.Members), err
}

func compact(c *campaign, _ card, chance *rand.Rand) (func() error, error) {
	watched, err := c.watched()
	if err == nil {
		err = c.follow(watched)
	}
	if err != nil {
		return nil, fmt.Errorf("find whom nodes watch: %w", err)
	}
	thaw := c.freezeMember(watched)
	return func() error {
		c.say("%v times, so far, a node found that what it watched was compacted", c.sum(`drm_watch_restarts_total{reason="compacted"}`))
		return thaw()
	}, c.compactAll(chance)
}

// watched returns the member with the most watches on it, as the members say.
func (c *campaign) watched() (most int, err error) {
	counts := make([]int, memberCount)
	for i := range counts {
		if counts[i], err = c.readMemberMetric(i, "etcd_debugging_mvcc_watcher_total"); err != nil {
			return 0, err
		}
		if counts[i] > counts[most] {
			most = i
		}
	}
	c.say("watches on the members: %v", counts)
	return most, nil
}

// follow sees to it that a member doesn't lead.
func (c *campaign) follow(member int) error {
	leader, err := c.leader()
	if err != nil || leader != member {
		return err
	}
	ctx, cancel := context.WithTimeout(c.ctx, patience)
	defer cancel()
	_, err = c.clients[leader].MoveLeader(ctx, c.ids[(leader+1)%memberCount])
	return err
}

// sum adds a metric up over the nodes that answer.
func (c *campaign) sum(metric string) (sum float64) {
	for _, n := range c.nodes {
		if !c.hidden[n.ID] && runs(n) {
			m, err := n.Metrics(c.ctx)
			if err != nil {
				c.say("%v", err) // it ends at this moment
			}
			sum += m[metric]
		}
	}
	return sum
}

// compactAll changes every resource, compacts all revisions, and defragments a member.
func (c *campaign) compactAll(chance *rand.Rand) error {
	if err := c.put(c.base(), fmt.Sprintf(`, "subscribe": ["%d"]`, chance.Uint32())); err != nil {
		return err
	}
	var last int64
	for range 3 { // what is watched from the revision compacted is still there
		response, err := retried(c, func(ctx context.Context, client *clientv3.Client) (*clientv3.PutResponse, error) {
			return client.Put(ctx, "/campaign", "")
		})
		if err != nil {
			return err
		}
		last = response.Header.Revision
	}
	_, err := retried(c, func(ctx context.Context, client *clientv3.Client) (*clientv3.DefragmentResponse, error) {
		if _, err := client.Compact(ctx, last, clientv3.WithCompactPhysical()); err != nil {
			c.say("compact: %v", err) // it was done by an attempt whose answer was lost, or follows here
		}
		return client.Defragment(ctx, client.Endpoints()[0])
	})
	return err
}
