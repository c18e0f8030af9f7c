//go:build linux

package campaign

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/recorder"
)

// machineLossFaults names the faults after which the other nodes must detect by themselves that a node's resources are
// free.
var machineLossFaults = []string{"machine lost", "machine frozen", "packets from a node dropped", "packets to a node dropped"}

func nodeFaults() []fault {
	return []fault{
		{
			name: "worker killed", description: "SIGKILL to the worker; its supervisor ends its term",
			target: hitsNode, startsNodes: true, bound: boundImmediate, inject: killFault(func(n *fleet.Node) { n.Worker.Kill() }),
		},
		{
			name: "crash loop", description: "SIGKILL to one node's worker four times, each time some seconds after it has rejoined. From the third crash on, " +
				"no resource may move there from a healthy node",
			target: hitsNode, startsNodes: true, alone: true, bound: boundImmediate, inject: crashRepeatedly,
		},
		{
			name: "supervisor killed", description: "SIGKILL to the supervisor; its worker hands off its resources and exits",
			target: hitsNode, startsNodes: true, bound: 2 * boundImmediate, inject: killFault(func(n *fleet.Node) { n.Supervisor.Kill() }),
		},
		{
			name: "machine lost", description: "SIGKILL to worker and supervisor together; the other nodes must detect the loss",
			target: hitsNode, startsNodes: true, bound: boundExpiry, inject: killFault((*fleet.Node).KillBoth),
		},
		{
			name: "worker frozen", description: "SIGSTOP to the worker, for longer than the TTL; its supervisor kills it before its leases expire",
			target: hitsNode, startsNodes: true, bound: boundExpiry, inject: freezeWorker,
		},
		{
			name: "machine frozen", description: "SIGSTOP to worker and supervisor, SIGCONT after the failover. Only here may a resource have two open connections, and the older one must send nothing",
			target: hitsNode, startsNodes: true, bound: boundExpiry, inject: freezeNode,
		},
		{
			name: "packets from a node dropped", description: "the node's outgoing packets are dropped silently; incoming packets arrive",
			target: hitsNode, startsNodes: true, bound: boundExpiry, needs: needsNetwork, inject: dropPackets(fromNode),
		},
		{
			name: "packets to a node dropped", description: "the node's renewals reach etcd, but no response reaches the node",
			target: hitsNode, startsNodes: true, bound: boundOneWayCut, needs: needsNetwork, inject: dropPackets(toNode),
		},
		{
			name: "wall clock stepped", description: "a node's clock is set forward or back by up to a day",
			target: hitsNode, bound: boundImmediate, inject: stepClock,
		},
		{
			name: "node lease revoked", description: "`etcdctl lease revoke` of a node's own lease; the node begins a new term",
			target: hitsNode, startsNodes: true, bound: 2 * boundImmediate, inject: revokeNodeLease,
		},
		{
			name: "rolling restart", description: "each node in turn gets SIGTERM, is started again, and gets resources back",
			target: hitsNode, startsNodes: true, alone: true, bound: 2 * boundImmediate, inject: restartAllNodes,
		},
		{
			name: "machines half broken", description: fmt.Sprint("five further nodes have broken DNS, a missing CA, no descriptors, a full disk or a blocked ",
				"standard output. Within ", boundRescue, ", their feeds must deliver from a healthy node, and their webhooks each event once"),
			target: hitsNode, alone: true, bound: boundImmediate, needs: needsNetwork, inject: breakMachines,
		},
	}
}

// restartAllNodes restarts one node after another, as an upgrade does.
func restartAllNodes(c *campaign, _ injection, _ *rand.Rand) (func() error, error) {
	for i := range c.nodes {
		if err := c.restartGracefully(i); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// restartGracefully shuts down the node with index i, starts it again, and waits until it has got resources back.
func (c *campaign) restartGracefully(i int) error {
	ctx, cancel := context.WithTimeout(c.ctx, retryTimeout)
	defer cancel()
	_, err := c.nodes[i].Leave(ctx)
	if err := errors.Join(err, c.restartNodes()); err != nil {
		return err
	}
	id := c.nodes[i].ID
	isBack := func(conn recorder.Conn) bool { return c.holder(conn.Resource, conn.Epoch) == id }
	if !c.awaitCondition(c.scaleLimit(boundRebalance), func() bool { return slices.ContainsFunc(c.liveConns(), isBack) }) {
		return fmt.Errorf("node %s has got no resources back", id)
	}
	return nil
}

// killFault returns an inject function that calls kill on the chosen node. There is nothing to heal: the campaign
// restarts exited nodes after each round.
func killFault(kill func(*fleet.Node)) func(*campaign, injection, *rand.Rand) (func() error, error) {
	return func(c *campaign, f injection, _ *rand.Rand) (func() error, error) {
		kill(c.node(f.node))
		return nil, nil
	}
}

// excuseEndedNode returns the error of an injection, unless the node has ended before it could be hit. On an overloaded
// machine, supervisors kill workers that are late with their renewals.
func (c *campaign) excuseEndedNode(f injection, err error) error {
	if err == nil || isRunning(c.node(f.node)) {
		return err
	}
	c.reportNoEffect(f.name, fmt.Sprintf("node %s had ended: %v", nodeID(f.node), err))
	return nil
}

// freezeWorker stops the worker with SIGSTOP. Healing sends SIGCONT, because the supervisor doesn't kill a worker that
// had no leases, for example just after it was cut off.
func freezeWorker(c *campaign, f injection, _ *rand.Rand) (func() error, error) {
	w := c.node(f.node).Worker
	return func() error { w.Cont(); return nil }, c.excuseEndedNode(f, w.Stop(c.ctx))
}

// freezeNode stops a node's supervisor and worker with SIGSTOP. Healing resumes them in random order.
func freezeNode(c *campaign, f injection, rng *rand.Rand) (func() error, error) {
	n := c.node(f.node)
	if err := errors.Join(n.Supervisor.Stop(c.ctx), n.Worker.Stop(c.ctx)); err != nil {
		n.Supervisor.Cont()
		n.Worker.Cont()
		return func() error { return nil }, c.excuseEndedNode(f, err)
	}
	c.checker.recordFreeze(n.ID)
	c.markUnreachable(n.ID)
	first, second := n.Supervisor, n.Worker
	if rng.IntN(2) == 0 {
		first, second = second, first
	}
	return func() error {
		c.rec.Send("are you there?") // prompt a reply that the resumed node must not send
		c.checker.recordResume(n.ID)
		first.Cont()
		second.Cont()
		c.markReachable(n.ID)
		return nil
	}, nil
}

// The directions in which packets can be dropped. The values name nftables sets.
const (
	fromNode = "from"
	toNode   = "to"
)

// dropPackets returns an inject function that drops a node's packets in one direction. Healing logs the remaining TTL
// of the node's lease, which shows whether renewals still reached etcd.
func dropPackets(direction string) func(*campaign, injection, *rand.Rand) (func() error, error) {
	return func(c *campaign, f injection, _ *rand.Rand) (func() error, error) {
		id := nodeID(f.node)
		lease, err := c.nodeLease(id)
		if err != nil {
			return nil, c.excuseEndedNode(f, err)
		}
		if err := c.network.drop(f.node, direction); err != nil {
			return nil, err
		}
		c.markUnreachable(id)
		return func() error {
			left, err := c.remainingTTL(lease)
			c.logf("the lease that %s had when it was cut off has %v left in etcd (below 0: it is gone)", id, left)
			c.markReachable(id)
			return errors.Join(err, c.network.restore(f.node, direction))
		}, nil
	}
}

// stepClock offsets a node's wall clock, and verifies the effect by the Date header of the node's responses.
func stepClock(c *campaign, f injection, rng *rand.Rand) (func() error, error) {
	by := time.Duration(rng.IntN(2*24*3600)-24*3600) * time.Second
	if err := c.clocks[f.node-1].set(by); err != nil { // the offset stays until the next step
		return nil, err
	}
	c.clockStepped[nodeID(f.node)] = true
	response, err := http.Get("http://" + c.node(f.node).Address + "/metrics")
	if err != nil {
		return nil, c.excuseEndedNode(f, fmt.Errorf("ask node %s for the time: %w", nodeID(f.node), err))
	}
	defer response.Body.Close()
	date, err := http.ParseTime(response.Header.Get("Date"))
	if off := time.Until(date) - by; err != nil || off.Abs() > slack {
		return nil, fmt.Errorf("step clock of node %s by %v: it answers at %v: %w", nodeID(f.node), by, date, err)
	}
	c.logf("the clock of %s is off by %v now", nodeID(f.node), by)
	return nil, nil
}

func revokeNodeLease(c *campaign, f injection, _ *rand.Rand) (func() error, error) {
	lease, err := c.nodeLease(nodeID(f.node))
	if err != nil {
		return nil, c.excuseEndedNode(f, err)
	}
	return nil, c.revokeLease(lease)
}

// nodeLease returns the lease of a node's key. It waits for the key, because an earlier fault may have made the node
// begin a new term.
func (c *campaign) nodeLease(id string) (cluster.LeaseID, error) {
	response, err := retry(c, func(ctx context.Context, client *clientv3.Client) (*clientv3.GetResponse, error) {
		response, err := client.Get(ctx, c.fleet.Prefix+cluster.NodePath(id))
		if err == nil && len(response.Kvs) == 0 {
			err = errors.New("it has no key")
		}
		return response, err
	})
	if err != nil {
		return 0, fmt.Errorf("read node %s: %w", id, err)
	}
	return cluster.LeaseID(response.Kvs[0].Lease), nil
}
