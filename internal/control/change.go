package control

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/drm-cluster/drm/cluster"
)

// Action is the effect of a Manager or of PutIf on one resource.
type Action string

// The actions.
const (
	Added     Action = "added"
	Changed   Action = "changed"
	Removed   Action = "removed"
	Unchanged Action = "unchanged"
	Adopted   Action = "adopted" // the spec is the same, and now belongs to the owner
	Differs   Action = "differs" // another client's spec conflicts with the wanted one
	Kept      Action = "kept"    // it is no longer wanted, but is not pruned
)

// Change is the part of a Plan for one resource.
type Change struct {
	cluster.Key
	Action   Action `json:"action"` // "" if only the marker of a removed resource is deleted
	Note     string `json:"note,omitempty"`
	Old, New []byte `json:"-"` // the specs; Old is set only if they differ
	Done     bool   `json:"-"` // Apply has carried it out

	ops []cluster.Op
	rev int64 // the revision at which the spec was written or deleted
}

// addOps adds the writes of a decision, each under guards. A new spec is attached to lease. mark is the write
// of the manager's mark, if it has a Path.
func (c *Change) addOps(d Decision, lease cluster.LeaseID, mark cluster.Op, guards ...cluster.Guard) {
	var write cluster.Op
	if path := cluster.ResourcePath(c.Key); c.writesSpec() {
		write = cluster.Op{Path: path, Value: d.Spec, Lease: lease}
	} else if d.Action == Removed {
		write = cluster.Op{Path: path, Delete: true}
	}
	for _, op := range []cluster.Op{mark, write, d.PruneMark} {
		if op.If = guards; op.Path != "" {
			c.ops = append(c.ops, op)
		}
	}
}

// removesUnmarked reports whether the change has removed a resource without a prune mark, so that nothing is kept.
func (c *Change) removesUnmarked() bool {
	return c.Done && c.Action == Removed && !slices.ContainsFunc(c.ops, isPruneMark)
}

func (c *Change) writesSpec() bool { return c.Action == Added || c.Action == Changed }

// guardUnchanged returns a transaction condition that holds while a key is as in r.
func guardUnchanged(r cluster.Record) cluster.Guard {
	if r.Deleted {
		return cluster.Guard{Path: r.Path}
	}
	return cluster.Guard{Path: r.Path, Rev: r.Rev}
}

// commitBatch commits as many changes as fit into one transaction, records the result in each, and returns their
// number. If etcd refuses their prune marks, it commits the removals alone, which then count as explicit.
func (c *Client) commitBatch(ctx context.Context, changes []Change) (n int, err error) {
	n, ops := nextBatch(changes)
	var answer cluster.Answer
	if len(ops) > 0 {
		all := make([]*cluster.Op, len(ops))
		for i := range ops {
			all[i] = &ops[i]
		}
		if err := LinkPruneMarks(ctx, c.readPaths, all); err != nil {
			return 0, fmt.Errorf("stopped at %s: %w", changes[0].Key, err)
		}
		answer, err = c.commitWrites(ctx, ops...)
		if errors.Is(err, cluster.ErrRefused) && slices.ContainsFunc(ops, isPruneMark) { // by a full etcd, or for lack of permission
			for i := range n {
				changes[i].ops = slices.DeleteFunc(changes[i].ops, isPruneMark)
			}
			return c.commitBatch(ctx, changes[:n])
		}
		if err != nil {
			return 0, fmt.Errorf("stopped at %s; later changes may be missing: %w", changes[0].Key, err)
		}
	}
	for i := range n {
		change := &changes[i]
		change.Done = len(change.ops) == 0 || answer.Results[0].Done
		answer.Results = answer.Results[len(change.ops):]
		if change.Done && (change.writesSpec() || change.Action == Removed) {
			change.rev = answer.Rev
		}
	}
	return n, nil
}

// nextBatch returns how many changes fit into one transaction, and their ops. Removals never share one with writes,
// and a spec on a lease begins a new one.
func nextBatch(changes []Change) (n int, ops []cluster.Op) {
	size := 0
	for i, change := range changes {
		leased := false
		for _, op := range change.ops {
			size, leased = size+len(op.Value), op.Lease != 0
		}
		full := size > MaxSpec/3 || len(ops)+len(change.ops) > cluster.MaxCommit/2 // each op has two guards
		if i > 0 && (full || leased || (change.New == nil) != (changes[0].New == nil)) {
			return i, ops
		}
		ops = append(ops, change.ops...)
	}
	return len(changes), ops
}
