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

// The reported states of nodes that are not live. Only nodeGone comes from the view.
const (
	nodeDown   = "down"   // the node died and has not rejoined
	nodeLeft   = "left"   // the node shut down gracefully; reported only if no node remains
	nodeAbsent = "absent" // the node is cordoned and not running
	nodeGone   = "gone"   // the process has ended, but its leases have not expired yet
)

// downRetention is how long a node that died is reported, if the time of its death is known.
const downRetention = time.Hour

// Node is the report of one node.
type Node struct {
	cluster.NodeInfo
	Down *Fate `json:"down,omitempty"`
}

// Fate describes where the resources of a down node are now.
type Fate struct {
	Since   time.Time      `json:"since,omitzero"` // when the failover began; zero if it hasn't, or is unknown
	Held    int            `json:"held"`
	With    map[string]int `json:"with,omitempty"`    // how many of them each node holds now
	Nowhere int            `json:"nowhere,omitempty"` // how many have no holder
	Removed int            `json:"removed,omitempty"` // how many were removed
	Unknown bool           `json:"unknown,omitempty"` // what the node held is unknown, so all numbers are 0
}

// IsLive reports whether a node of a view is running, as opposed to dead with unexpired leases.
func IsLive(n cluster.NodeInfo) bool { return n.State != nodeGone }

// LiveNodes returns the running nodes, sorted by ID.
func LiveNodes(s *cluster.Snapshot) []cluster.Node { return SelectLive(s.Cluster().Nodes) }

// SelectLive returns the running nodes among those of a view, in the same order.
func SelectLive(all []cluster.NodeInfo) (nodes []cluster.Node) {
	for _, n := range all {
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
	// A node that is down may also be in the view as gone, until its leases expire.
	nodes = slices.DeleteFunc(nodes, func(n Node) bool { return slices.ContainsFunc(down, func(d Node) bool { return d.ID == n.ID }) })
	nodes = append(nodes, down...)
	cordons := s.Cordons()
	for i, n := range nodes {
		if cordon, cordoned := cordons[n.ID]; cordoned {
			nodes[i].Cordon = &cordon
			delete(cordons, n.ID)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(cordons)) {
		nodes = append(nodes, Node{ID: id, State: nodeAbsent, Cordon: new(cordons[id])})
	}
	return nodes, nil
}

// DownNodes returns the nodes that died recently. If no node remains, it includes those that shut down gracefully,
// which explains why nothing runs.
func (c *Client) DownNodes(ctx context.Context, s *cluster.Snapshot) ([]Node, error) {
	departed, err := c.findDeparted(ctx, s)
	if err != nil {
		return nil, fmt.Errorf("find nodes that are down: %w", err)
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
		f := &Fate{Since: n.Since, Held: len(n.Held), With: map[string]int{}, Unknown: !n.heldKnown}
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
		nodes = append(nodes, Node{ID: n.ID, State: state, Node: n.Node, Down: f})
	}
	return nodes, nil
}

// Recently departed nodes are found in etcd's history, so this needs no stored record and no live node. A dead node's
// keys vanish with its leases, but etcd serves any revision since its last compaction. The current nodes are compared
// with those 1, 2, 4, 8 and so on revisions ago. That takes a few small requests, and finds each node that was
// registered for more revisions than it has been gone.

// departedNode is a node that is no longer registered.
type departedNode struct {
	cluster.Node               // its last registration; Leaving means a graceful shutdown
	Rev          int64         // the last revision at which it was registered
	Held         []cluster.Key // the resources that it held when its term ended
	heldKnown    bool          // Held could be read
	modRev       int64         // the revision at which its key was written
	// Since is when another node first took over one of Held, by that node's clock. It is zero if none has, or if the
	// time is unknown.
	Since time.Time
}

const (
	// maxLookback is how many revisions of history are searched. That is hours of a busy cluster; most etcds keep less.
	maxLookback = 1 << 20
	// maxNodesWithHeld limits the nodes for which Held is filled in, because each needs a listing of all claims.
	maxNodesWithHeld = 20
)

// findDeparted returns the nodes that were registered recently but are not in the snapshot, sorted by ID. Only the
// first maxNodesWithHeld have Held set.
func (c *Client) findDeparted(ctx context.Context, now *cluster.Snapshot) ([]departedNode, error) {
	var found []departedNode
	for back := int64(1); back <= maxLookback && back < now.Rev(); back *= 2 {
		nodes, err := c.nodesAt(ctx, now.Rev()-back)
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
			if n, err = c.findLastTerm(ctx, n, now.Rev()+1); err == nil {
				found = append(found, n)
			} else if !errors.Is(err, lease.ErrForgotten) { // compacted meanwhile
				return nil, err
			}
		}
	}
	slices.SortFunc(found, func(a, b departedNode) int { return strings.Compare(a.ID, b.ID) })
	for i := range found[:min(len(found), maxNodesWithHeld)] {
		if err := c.loadHeld(ctx, &found[i]); err != nil && !errors.Is(err, lease.ErrForgotten) {
			return nil, err
		}
	}
	return found, nil
}

// nodesAt returns the nodes that were registered at a revision.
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

// findLastTerm is findLastVersion for a node that may have registered again before gone, as when it crashes soon after
// a restart. It looks for the node 1, 2, 4 and so on revisions after each end.
func (c *Client) findLastTerm(ctx context.Context, n departedNode, gone int64) (departedNode, error) {
	n, err := c.findLastVersion(ctx, n, gone)
	for ahead := int64(2); err == nil && n.Rev+ahead < gone; ahead *= 2 {
		var again *departedNode
		if again, err = c.findNodeAt(ctx, n.ID, n.Rev+ahead); again != nil {
			return c.findLastTerm(ctx, *again, gone)
		}
	}
	return n, err
}

// findNodeAt returns a node as it was registered at a revision, or nil if it wasn't.
func (c *Client) findNodeAt(ctx context.Context, id string, at int64) (*departedNode, error) {
	nodes, err := c.nodesAt(ctx, at)
	if i := slices.IndexFunc(nodes, func(n departedNode) bool { return n.ID == id }); err == nil && i >= 0 {
		return &nodes[i], nil
	}
	return nil, err
}

// findLastVersion bisects etcd's history for the last revision at which n was registered, and returns n as it was then.
// gone is a later revision at which n is known to be absent.
func (c *Client) findLastVersion(ctx context.Context, n departedNode, gone int64) (departedNode, error) {
	for n.Rev+1 < gone {
		at := n.Rev + (gone-n.Rev)/2
		switch found, err := c.findNodeAt(ctx, n.ID, at); {
		case err != nil:
			return n, err
		case found != nil:
			n = *found
		default:
			gone = at
		}
	}
	return n, nil
}

// loadHeld sets n.Held and n.Since, from the last revision of the node's term. A key that is marked as over remains
// until its lease expires, while other nodes replace the claims. Otherwise the key goes first, before any claim.
func (c *Client) loadHeld(ctx context.Context, n *departedNode) error {
	live := *n
	for live.Over != nil {
		var err error
		if live, err = c.findKeyVersion(ctx, n.ID, live.modRev-1); err != nil {
			return err
		}
	}
	err := c.listRange(ctx, lease.Range{Below: claimRoot, At: live.Rev}, func(r cluster.Record) {
		if place, err := cluster.ParsePath(r.Path); err == nil && r.Lease.Term() == n.Term {
			n.Held = append(n.Held, place.Key)
		}
	})
	if err != nil {
		return fmt.Errorf("read the former claims of node %s: %w", n.ID, err)
	}
	n.heldKnown = true
	return c.loadTakeoverTime(ctx, n, live.Rev)
}

// loadTakeoverTime sets n.Since to the earliest takeover among the first 100 resources of n.Held, which the node held
// at the revision heldAt.
func (c *Client) loadTakeoverTime(ctx context.Context, n *departedNode, heldAt int64) error {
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
		return fmt.Errorf("read the new holders of the resources of node %s: %w", n.ID, err)
	}
	var takeovers []time.Time
	for _, r := range claims {
		var claim cluster.ClaimValue
		if !r.Deleted && r.Rev > heldAt && json.Unmarshal(r.Value, &claim) == nil && claim.Lost == n.ID {
			takeovers = append(takeovers, claim.Since)
		}
	}
	n.Since = selectTakeover(takeovers, time.Now())
	return nil
}

// selectTakeover returns the earliest of takeovers, or the zero time if there are none. It prefers those within
// downRetention of now, so that one node with a wrong clock doesn't hide a recent death.
func selectTakeover(takeovers []time.Time, now time.Time) time.Time {
	if len(takeovers) == 0 {
		return time.Time{}
	}
	slices.SortFunc(takeovers, time.Time.Compare)
	recent := slices.IndexFunc(takeovers, func(at time.Time) bool { return now.Sub(at).Abs() <= downRetention })
	return takeovers[max(0, recent)]
}

const (
	// clockTick is the unit of cluster.ProcessIdentity.Started.
	clockTick = 10 * time.Millisecond
	// maxKeyVersions bounds how many versions of a node's key PastCrashes reads.
	maxKeyVersions = 50
)

// PastCrashes finds the crashes of a live node in etcd's history, which has them even if no other node has survived.
// It covers the restarts in the given period before the start of the node's process, back to etcd's last compaction or
// the machine's boot. rev is a revision at which the node is live. The result has the cause of each crash, latest
// first; an unknown cause is empty.
func (c *Client) PastCrashes(ctx context.Context, node cluster.Node, rev int64, period time.Duration) (causes []string, err error) {
	successor := node.Process
	for range maxKeyVersions {
		if time.Duration(node.Process.Started-successor.Started)*clockTick >= period {
			break
		}
		was, err := c.findKeyVersion(ctx, node.ID, rev)
		if err != nil && !errors.Is(err, lease.ErrForgotten) {
			return nil, err
		}
		if err != nil || was.Process.Boot != node.Process.Boot {
			break
		}
		switch {
		case was.Process == successor, was.Leaving:
		case was.Over == nil:
			causes = append(causes, "")
		case was.Over.Reason == "":
			causes = append(causes, was.Over.Ended)
		}
		successor, rev = was.Process, was.modRev-1
	}
	return causes, nil
}

// findKeyVersion returns the last version of a node's key up to rev, or lease.ErrForgotten if it finds none.
func (c *Client) findKeyVersion(ctx context.Context, id string, rev int64) (departedNode, error) {
	for gone, back := rev+1, int64(1); back <= min(rev, maxLookback); back *= 2 {
		at := rev + 1 - back
		found, err := c.findNodeAt(ctx, id, at)
		if err != nil {
			return departedNode{}, err
		}
		if found != nil {
			return c.findLastVersion(ctx, *found, gone)
		}
		gone = at
	}
	return departedNode{}, lease.ErrForgotten
}
