package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// Nodes that were there until recently are found in etcd's history, so nothing is stored for that and no node need be
// alive. A dead node's keys vanish with its leases, but etcd serves any revision since its last compaction. The nodes at
// the last revision, at the one 2 before it, 4, 8 and so on are compared with those of now. That takes a few small
// requests, and finds each node that was there for longer than it has been gone.

// departedNode is a node that is not there any more.
type departedNode struct {
	cluster.Node               // its key as it last was; with Leaving, it left in order
	Rev          int64         // the last revision at which it was there
	Held         []cluster.Key // then
	modRev       int64         // the revision at which its key was written
	// Since is when another node took the first of them, by that node's clock; zero: none has, or it isn't known.
	Since time.Time
}

const (
	// furthest is how many revisions are looked back. That is some hours of a busy cluster; most etcds keep less.
	furthest = 1 << 20
	// mostHeld is for how many nodes Held is found out: each takes a listing of all claims.
	mostHeld = 20
)

// findDeparted returns the nodes that are not in a snapshot and were there lately, by id. Those at the end, if there are very
// many, come without what they held.
func (c *Client) findDeparted(ctx context.Context, now *cluster.Snapshot) ([]departedNode, error) {
	var found []departedNode
	for after, back := now.Rev(), int64(1); back <= furthest && back < now.Rev(); back *= 2 {
		at := now.Rev() - back
		nodes, err := c.nodesAt(ctx, at)
		if errors.Is(err, lease.ErrForgotten) {
			break
		}
		if err != nil {
			return nil, err
		}
		for _, n := range nodes {
			_, present := now.Node(n.ID)
			if present || slices.ContainsFunc(found, func(f departedNode) bool { return f.ID == n.ID }) {
				continue
			}
			if n, err = c.lastSeen(ctx, n, after); err == nil {
				found = append(found, n)
			} else if !errors.Is(err, lease.ErrForgotten) { // meanwhile
				return nil, err
			}
		}
		after = at
	}
	slices.SortFunc(found, func(a, b departedNode) int { return strings.Compare(a.ID, b.ID) })
	for i := range found[:min(len(found), mostHeld)] {
		if err := c.findHeld(ctx, &found[i]); err != nil && !errors.Is(err, lease.ErrForgotten) {
			return nil, err
		}
	}
	return found, nil
}

// nodesAt returns the nodes that were there at a revision.
func (c *Client) nodesAt(ctx context.Context, at int64) (nodes []departedNode, err error) {
	err = c.list(ctx, lease.Range{Below: cluster.NodePath(""), At: at}, func(r cluster.Record) {
		n := departedNode{Rev: at, modRev: r.Rev}
		if json.Unmarshal(r.Value, &n.Node) == nil {
			n.ID = strings.TrimPrefix(r.Path, cluster.NodePath(""))
			nodes = append(nodes, n)
		}
	})
	return nodes, err
}

// lastSeen returns a node as it was at the last revision that has it. At gone it isn't there any more.
func (c *Client) lastSeen(ctx context.Context, n departedNode, gone int64) (departedNode, error) {
	for n.Rev+1 < gone {
		at := n.Rev + (gone-n.Rev)/2
		nodes, err := c.nodesAt(ctx, at)
		if err != nil {
			return n, err
		}
		if i := slices.IndexFunc(nodes, func(o departedNode) bool { return o.ID == n.ID }); i >= 0 {
			n = nodes[i]
		} else {
			gone = at
		}
	}
	return n, nil
}

// findHeld finds out what the node held in the end. The lease of its own key ends first, so all its claims were still there
// before that.
func (c *Client) findHeld(ctx context.Context, n *departedNode) error {
	err := c.list(ctx, lease.Range{Below: claimRoot, At: n.Rev}, func(r cluster.Record) {
		if place, err := cluster.ParsePath(r.Path); err == nil && r.Lease.Term() == n.Term {
			n.Held = append(n.Held, place.Key)
		}
	})
	if err != nil {
		return fmt.Errorf("find out what node %s held: %w", n.ID, err)
	}
	return c.findTakeover(ctx, n)
}

// findTakeover finds out when others began to take over, from the first of what they have by now.
func (c *Client) findTakeover(ctx context.Context, n *departedNode) error {
	const few = 100
	var paths []string
	for _, key := range n.Held[:min(len(n.Held), few)] {
		paths = append(paths, cluster.ClaimPath(key))
	}
	if paths == nil {
		return nil
	}
	claims, err := c.read(ctx, paths...)
	if err != nil {
		return fmt.Errorf("find out who has what node %s held: %w", n.ID, err)
	}
	for _, r := range claims {
		var claim cluster.ClaimValue
		if r.Deleted || r.Rev <= n.Rev || json.Unmarshal(r.Value, &claim) != nil || claim.Since.IsZero() {
			continue
		}
		if n.Since.IsZero() || claim.Since.Before(n.Since) {
			n.Since = claim.Since
		}
	}
	return nil
}
