//go:build linux

package campaign

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/test/fleet"
)

// machineLossFaults are the faults by which a machine is lost: others have to find out when what it held is free.
var machineLossFaults = []string{"machine lost", "machine frozen", "packets from a node dropped", "packets to a node dropped"}

func nodeFaults() []fault {
	return []fault{
		{
			name: "worker killed", description: "SIGKILL to the process that holds the resources; its supervisor gives its leases back",
			target: hitsNode, startsNodes: true, bound: boundImmediate, inject: killFault(func(n *fleet.Node) { n.Worker.Kill() }),
		},
		{
			name: "supervisor killed", description: "SIGKILL to the supervisor; its worker hands everything off and ends",
			target: hitsNode, startsNodes: true, bound: 2 * boundImmediate, inject: killFault(func(n *fleet.Node) { n.Supervisor.Kill() }),
		},
		{
			name: "machine lost", description: "SIGKILL to worker and supervisor at once; others find out when it was last heard of",
			target: hitsNode, startsNodes: true, bound: boundExpiry, inject: killFault((*fleet.Node).Lose),
		},
		{
			name: "worker frozen", description: "SIGSTOP to the worker, for longer than its leases last; its supervisor ends it first",
			target: hitsNode, startsNodes: true, bound: boundExpiry, inject: freezeWorker,
		},
		{
			name: "machine frozen", description: "SIGSTOP to worker and supervisor, SIGCONT when all it held has been taken over: the one case of two open connections, on the older of which nothing may be sent",
			target: hitsNode, startsNodes: true, bound: boundExpiry, inject: freezeNode,
		},
		{
			name: "packets from a node dropped", description: "what it sends is lost, without a reset; what is sent to it arrives",
			target: hitsNode, startsNodes: true, bound: boundExpiry, needs: needsNetwork, inject: dropPackets(fromNode),
		},
		{
			name: "packets to a node dropped", description: "etcd gets its renewals and answers them; the node hears nothing",
			target: hitsNode, startsNodes: true, bound: boundOneWayCut, needs: needsNetwork, inject: dropPackets(toNode),
		},
		{
			name: "wall clock stepped", description: "a node's date is set, forth or back, by up to a day",
			target: hitsNode, bound: boundImmediate, inject: stepClock,
		},
		{
			name: "node lease revoked", description: "`etcdctl lease revoke` of the lease that a node's key is on; the node begins a new term",
			target: hitsNode, startsNodes: true, bound: 2 * boundImmediate, inject: revokeNodeLease,
		},
	}
}

// killFault makes a fault of what is over as soon as it is done: the campaign starts what has ended again, when the hand
// is over.
func killFault(kill func(*fleet.Node)) func(*campaign, injection, *rand.Rand) (func() error, error) {
	return func(c *campaign, f injection, _ *rand.Rand) (func() error, error) {
		kill(c.node(f.node))
		return nil, nil
	}
}

// freezeWorker lets the worker go on when the hand is over: one that had no leases at that moment, since it had just
// been cut off, is not ended by its supervisor.
func freezeWorker(c *campaign, f injection, _ *rand.Rand) (func() error, error) {
	w := c.node(f.node).Worker
	return func() error { w.Cont(); return nil }, w.Stop(c.ctx)
}

func freezeNode(c *campaign, f injection, rng *rand.Rand) (func() error, error) {
	n := c.node(f.node)
	if err := n.Supervisor.Stop(c.ctx); err != nil {
		return nil, err
	}
	if err := n.Worker.Stop(c.ctx); err != nil {
		return nil, err
	}
	c.checker.recordFreeze(n.ID)
	c.markUnreachable(n.ID)
	first, second := n.Supervisor, n.Worker
	if rng.IntN(2) == 0 {
		first, second = second, first
	}
	return func() error {
		c.rec.Send("are you there?") // whoever wakes up is asked for an answer that it must not give
		c.checker.recordResume(n.ID)
		first.Cont()
		second.Cont()
		c.markReachable(n.ID)
		return nil
	}, nil
}

// The two directions in which packets are dropped, as seen from here.
const (
	fromNode = "from"
	toNode   = "to"
)

// dropPackets drops packets in one direction, and tells what etcd, not the node, says of the renewals that still got through.
func dropPackets(direction string) func(*campaign, injection, *rand.Rand) (func() error, error) {
	return func(c *campaign, f injection, _ *rand.Rand) (func() error, error) {
		id := nodeID(f.node)
		lease, err := c.nodeLease(id)
		if err != nil {
			return nil, err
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

// stepClock sets a node's date, and sees that the node goes by it: it dates its answers.
func stepClock(c *campaign, f injection, rng *rand.Rand) (func() error, error) {
	by := time.Duration(rng.IntN(2*24*3600)-24*3600) * time.Second
	if err := c.clocks[f.node-1].set(by); err != nil { // it stays so until it is set again
		return nil, err
	}
	response, err := http.Get("http://" + c.node(f.node).Address + "/metrics")
	if err != nil {
		return nil, fmt.Errorf("ask node %s for the time: %w", nodeID(f.node), err)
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
		return nil, err
	}
	return nil, c.revokeLease(lease)
}

// nodeLease returns the lease that a node's key is on, once it is there: what was made before may have the node begin a
// new term.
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
