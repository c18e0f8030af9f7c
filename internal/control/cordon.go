package control

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/nearest"
)

// UnknownNodeError is the error of an operation on a node that is not in the cluster.
type UnknownNodeError struct {
	Node  string
	Nodes []string // the live nodes
}

func (e *UnknownNodeError) Error() string {
	if len(e.Nodes) == 0 {
		return fmt.Sprintf("no node %s; there are no nodes", e.Node)
	}
	text := fmt.Sprintf("no node %s; the nodes are %s", e.Node, strings.Join(e.Nodes[:min(len(e.Nodes), 50)], ", "))
	if suggestion := nearest.Name(e.Node, e.Nodes); suggestion != "" {
		text += "; did you mean " + suggestion + "?"
	}
	return text
}

// Cordon is the result of Client.Cordon, Uncordon or Drain.
type Cordon struct {
	Node   string          `json:"node"`
	Cordon *cluster.Cordon `json:"cordon"` // nil: the node is not cordoned
	Held   int             `json:"held"`   // the number of resources that the node holds
	Before *cluster.Cordon `json:"-"`      // the cordon before the operation
}

// findCordon returns a node's current cordon and resource count. An unknown node is an error unless force is set.
func (c *Client) findCordon(ctx context.Context, s *cluster.Snapshot, node string, force bool) (Cordon, error) {
	info, exists := s.Node(node)
	result := Cordon{Node: node, Held: info.Held}
	if before, cordoned := s.Cordons()[node]; cordoned {
		result.Before, result.Cordon = &before, &before
	}
	if exists || force {
		return result, nil
	}
	if known, err := c.isMachineKnown(ctx, s, node); known || err != nil {
		return result, err
	}
	unknown := &UnknownNodeError{Node: node}
	for _, n := range LiveNodes(s) {
		unknown.Nodes = append(unknown.Nodes, n.ID)
	}
	return result, unknown
}

// Cordon stops new resources from being placed on a node, and ends its drain. With force, the node need not be running.
func (c *Client) Cordon(ctx context.Context, node, reason string, force bool) (Cordon, error) {
	s, err := c.Snapshot(ctx)
	if err != nil {
		return Cordon{}, err
	}
	result, err := c.findCordon(ctx, s, node, force)
	if err == nil {
		_, err = c.putCordon(ctx, &result, reason, false, 0)
	}
	return result, err
}

// findCordonLease returns the lease for DrainOptions.UntilExit, which is that of the node's key. An existing cordon
// keeps its own lease, or none, so that an operator's cordon outlasts the node.
func (c *Client) findCordonLease(ctx context.Context, node string) (cluster.LeaseID, error) {
	records, err := c.readPaths(ctx, cluster.CordonPath(node), cluster.NodePath(node))
	if err != nil {
		return 0, fmt.Errorf("read the lease of %s: %w", node, err)
	}
	for _, r := range records {
		if !r.Deleted {
			return r.Lease, nil
		}
	}
	return 0, fmt.Errorf("drain %s until it exits: no such node is running", node)
}

// putCordon writes the node's cordon, attached to lease unless that is 0, and returns its revision. Of concurrent
// writes the last one wins.
func (c *Client) putCordon(ctx context.Context, result *Cordon, reason string, drain bool, lease cluster.LeaseID) (rev int64, err error) {
	result.Cordon = new(cmp.Or(result.Before, &cluster.Cordon{}).Mark(reason, drain, time.Now()))
	value, err := json.Marshal(result.Cordon)
	if err != nil {
		return 0, fmt.Errorf("encode cordon: %w", err)
	}
	answer, err := c.commitWrites(ctx, cluster.Op{Path: cluster.CordonPath(result.Node), Value: value, Lease: lease})
	return answer.Rev, err
}

// Uncordon ends a node's cordon or drain. A cordoned node need not be running.
func (c *Client) Uncordon(ctx context.Context, node string) (Cordon, error) {
	s, err := c.Snapshot(ctx)
	if err != nil {
		return Cordon{}, err
	}
	result, err := c.findCordon(ctx, s, node, false)
	if result.Before == nil {
		return result, err
	}
	result.Cordon = nil
	_, err = c.commitWrites(ctx, cluster.Op{Path: cluster.CordonPath(node), Delete: true})
	return result, err
}

// FindCordoned returns those of nodes that are cordoned or drained.
func (c *Client) FindCordoned(ctx context.Context, nodes ...string) (cordoned []string, err error) {
	paths := make([]string, len(nodes))
	for i, node := range nodes {
		paths[i] = cluster.CordonPath(node)
	}
	records, err := c.readPaths(ctx, paths...)
	if err != nil {
		return nil, fmt.Errorf("read cordons: %w", err)
	}
	for i, r := range records {
		if !r.Deleted {
			cordoned = append(cordoned, nodes[i])
		}
	}
	return cordoned, nil
}
