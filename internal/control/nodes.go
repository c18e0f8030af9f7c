package control

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// The states of nodes that a view doesn't have, and one that it has.
const (
	nodeDown   = "down"   // it died and is not back
	nodeLeft   = "left"   // it left in order; reported only if no node remains
	nodeAbsent = "absent" // it is cordoned and not there
	nodeGone   = "gone"   // it has ended, and its leases have not yet
)

// downFor is how long a node that died is reported, if the time of its death is known.
const downFor = time.Hour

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
		if n.Leaving && !empty || !n.Since.IsZero() && time.Since(n.Since) > downFor {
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
