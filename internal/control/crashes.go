package control

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

const (
	// clockTick is the unit of cluster.Life.Started.
	clockTick = 10 * time.Millisecond
	// maxKeyVersions bounds how many versions of a node's key PastCrashes reads.
	maxKeyVersions = 50
)

// PastCrashes finds the crashes of a live node in etcd's history, which has them even if no other node has survived.
// It covers the restarts in the given period before the start of the node's process, back to etcd's last compaction or
// the machine's boot. rev is a revision at which the node is live. The result has the cause of each crash, latest first;
// an unknown cause is empty.
func (c *Client) PastCrashes(ctx context.Context, node cluster.Node, rev int64, period time.Duration) (causes []string, err error) {
	successor := node.Life
	for range maxKeyVersions {
		if time.Duration(node.Life.Started-successor.Started)*clockTick >= period {
			break
		}
		was, err := c.findKeyVersion(ctx, node.ID, rev)
		if err != nil && !errors.Is(err, lease.ErrForgotten) {
			return nil, err
		}
		if err != nil || was.Life.Boot != node.Life.Boot {
			break
		}
		switch {
		case was.Life == successor, was.Leaving:
		case was.Over == nil:
			causes = append(causes, "")
		case was.Over.Reason == "":
			causes = append(causes, was.Over.Ended)
		}
		successor, rev = was.Life, was.modRev-1
	}
	return causes, nil
}

// findKeyVersion returns the last version of a node's key up to rev, or lease.ErrForgotten if it finds none.
func (c *Client) findKeyVersion(ctx context.Context, id string, rev int64) (departedNode, error) {
	for gone, back := rev+1, int64(1); back <= min(rev, furthest); back *= 2 {
		at := rev + 1 - back
		nodes, err := c.nodesAt(ctx, at)
		if err != nil {
			return departedNode{}, err
		}
		if i := slices.IndexFunc(nodes, func(n departedNode) bool { return n.ID == id }); i >= 0 {
			return c.lastSeen(ctx, nodes[i], gone)
		}
		gone = at
	}
	return departedNode{}, lease.ErrForgotten
}
