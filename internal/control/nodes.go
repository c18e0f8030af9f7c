package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// The states of nodes that a view doesn't have, and one that it has.
const (
	nodeDown   = "down"   // it died and is not back
	nodeLeft   = "left"   // it left in order; reported only if no node remains
	nodeAbsent = "absent" // it is cordoned and not there
	nodeGone   = "gone"   // it has ended, and its leases have not yet
)

// downRetention is how long a node that died is reported, if the time of its death is known.
const downRetention = time.Hour

// Node is the report of one node.
type Node struct {
	cluster.NodeInfo
	Down *Fate `json:"down,omitempty"`
}

// Fate is what became of the resources of a node that is down.
type Fate struct {
	Since   time.Time      `json:"since,omitzero"` // when others began to take over; zero: nobody has, or it is unknown
	Held    int            `json:"held"`
	With    map[string]int `json:"with,omitempty"`    // how many of them each node holds now
	Nowhere int            `json:"nowhere,omitempty"` // how many nobody holds
	Removed int            `json:"removed,omitempty"` // how many were removed
}

// IsLive reports whether a node of a view is there, and not only its leases.
func IsLive(n cluster.NodeInfo) bool { return n.State != nodeGone }

// LiveNodes returns the nodes that are there, ordered by id.
func LiveNodes(s *cluster.Snapshot) (nodes []cluster.Node) {
	for _, n := range s.Cluster().Nodes {
		if IsLive(n) {
			n.Node.ID = n.ID // the node's key doesn't repeat it
			nodes = append(nodes, n.Node)
		}
	}
	return nodes
}

// Nodes returns the nodes of a snapshot, then those that are down, then those that are only cordoned.
func (c *Client) Nodes(ctx context.Context, s *cluster.Snapshot) ([]Node, error) {
	nodes := []Node{}
	for _, n := range s.Cluster().Nodes {
		nodes = append(nodes, Node{NodeInfo: n})
	}
	down, err := c.DownNodes(ctx, s)
	if err != nil {
		return nil, err
	}
	nodes = append(nodes, down...)
	cordons := s.Cordons()
	for i, n := range nodes {
		if cordon, cordoned := cordons[n.ID]; cordoned {
			nodes[i].Cordon = &cordon
			delete(cordons, n.ID)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(cordons)) {
		nodes = append(nodes, Node{NodeInfo: cluster.NodeInfo{ID: id, State: nodeAbsent, Cordon: new(cordons[id])}})
	}
	return nodes, nil
}

// DownNodes returns the nodes that died recently. If no node remains, it includes those that left in order, which
// explains why nothing runs.
func (c *Client) DownNodes(ctx context.Context, s *cluster.Snapshot) ([]Node, error) {
	departed, err := c.findDeparted(ctx, s)
	if err != nil {
		return nil, fmt.Errorf("look for nodes that are down: %w", err)
	}
	empty := len(LiveNodes(s)) == 0
	var nodes []Node
	for _, n := range departed {
		state := nodeDown
		if n.Leaving {
			state = nodeLeft
		}
		if n.Leaving && !empty || !n.Since.IsZero() && time.Since(n.Since) > downRetention {
			continue
		}
		f := &Fate{Since: n.Since, Held: len(n.Held), With: map[string]int{}}
		for _, key := range n.Held {
			switch info, known := s.Resource(key); {
			case !known:
				f.Removed++
			case info.Pending != nil || info.Holder == "":
				f.Nowhere++
			default:
				f.With[info.Holder]++
			}
		}
		nodes = append(nodes, Node{NodeInfo: cluster.NodeInfo{ID: n.ID, State: state, Node: n.Node}, Down: f})
	}
	return nodes, nil
}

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
	// maxLookback is how many revisions are looked back. That is some hours of a busy cluster; most etcds keep less.
	maxLookback = 1 << 20
	// maxNodesWithHeld is for how many nodes Held is found out: each takes a listing of all claims.
	maxNodesWithHeld = 20
)

// findDeparted returns the nodes that are not in a snapshot and were there lately, by id. Those at the end, if there are very
// many, come without what they held.
func (c *Client) findDeparted(ctx context.Context, now *cluster.Snapshot) ([]departedNode, error) {
	var found []departedNode
	for after, back := now.Rev(), int64(1); back <= maxLookback && back < now.Rev(); back *= 2 {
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
			if n, err = c.findLastVersion(ctx, n, after); err == nil {
				found = append(found, n)
			} else if !errors.Is(err, lease.ErrForgotten) { // meanwhile
				return nil, err
			}
		}
		after = at
	}
	slices.SortFunc(found, func(a, b departedNode) int { return strings.Compare(a.ID, b.ID) })
	for i := range found[:min(len(found), maxNodesWithHeld)] {
		if err := c.findHeld(ctx, &found[i]); err != nil && !errors.Is(err, lease.ErrForgotten) {
			return nil, err
		}
	}
	return found, nil
}

// nodesAt returns the nodes that were there at a revision.
func (c *Client) nodesAt(ctx context.Context, at int64) (nodes []departedNode, err error) {
	err = c.listRange(ctx, lease.Range{Below: cluster.NodePath(""), At: at}, func(r cluster.Record) {
		n := departedNode{Rev: at, modRev: r.Rev}
		if json.Unmarshal(r.Value, &n.Node) == nil {
			n.ID = strings.TrimPrefix(r.Path, cluster.NodePath(""))
			nodes = append(nodes, n)
		}
	})
	return nodes, err
}

// findLastVersion returns a node as it was at the last revision that has it. At gone it isn't there any more.
func (c *Client) findLastVersion(ctx context.Context, n departedNode, gone int64) (departedNode, error) {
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
	err := c.listRange(ctx, lease.Range{Below: claimRoot, At: n.Rev}, func(r cluster.Record) {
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
	claims, err := c.readPaths(ctx, paths...)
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
	for gone, back := rev+1, int64(1); back <= min(rev, maxLookback); back *= 2 {
		at := rev + 1 - back
		nodes, err := c.nodesAt(ctx, at)
		if err != nil {
			return departedNode{}, err
		}
		if i := slices.IndexFunc(nodes, func(n departedNode) bool { return n.ID == id }); i >= 0 {
			return c.findLastVersion(ctx, nodes[i], gone)
		}
		gone = at
	}
	return departedNode{}, lease.ErrForgotten
}
