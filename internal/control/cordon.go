package control

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/nearest"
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
		_, err = c.putCordon(ctx, &result, reason, false, cluster.Record{})
	}
	return result, err
}

// putCordonUntilExit writes a drain on the lease of the node's key, which the node moves along after an election. It
// begins again if the key has moved meanwhile, or the outcome is unknown. An existing cordon keeps its own lease, or
// none, so that an operator's cordon outlasts the node.
func (c *Client) putCordonUntilExit(ctx context.Context, result *Cordon, reason string) (rev int64, err error) {
	const attempts = 5
	for range attempts {
		records, readErr := c.readPaths(ctx, cluster.CordonPath(result.Node), cluster.NodePath(result.Node))
		if readErr != nil {
			return 0, fmt.Errorf("read the lease of %s: %w", result.Node, readErr)
		}
		i := slices.IndexFunc(records, func(r cluster.Record) bool { return !r.Deleted })
		if i < 0 {
			return 0, fmt.Errorf("drain %s until it exits: no such node is running", result.Node)
		}
		if rev, err = c.putCordon(ctx, result, reason, true, records[i]); err == nil || errors.Is(err, cluster.ErrRefused) {
			break
		}
	}
	return rev, err
}

// putCordon writes the node's cordon, and returns its revision. If the record beside has a lease, the cordon gets it,
// provided that the record is unchanged. Otherwise, of concurrent writes the last one wins.
func (c *Client) putCordon(ctx context.Context, result *Cordon, reason string, drain bool, beside cluster.Record) (rev int64, err error) {
	result.Cordon = new(cmp.Or(result.Before, &cluster.Cordon{}).Mark(reason, drain, time.Now()))
	value, err := json.Marshal(result.Cordon)
	if err != nil {
		return 0, fmt.Errorf("encode cordon: %w", err)
	}
	op := cluster.Op{Path: cluster.CordonPath(result.Node), Value: value, Lease: beside.Lease}
	if beside.Lease != 0 {
		op.If = []cluster.Guard{{Path: beside.Path, Rev: beside.Rev}}
	}
	answer, err := c.commitWrites(ctx, op)
	if err == nil && !answer.Results[0].Done {
		err = fmt.Errorf("drain %s until it exits: its key keeps changing; try again", result.Node)
	}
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
