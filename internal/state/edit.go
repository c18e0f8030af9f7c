package state

import (
	"context"
	"fmt"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// Edit is a change to another resource, made on behalf of the RunState's resource, together with a change to the
// RunState's record of it. Both are written atomically, and only if the RunState's epoch is current and the resource is
// still at Rev. The records are therefore reliable, and a late or duplicate edit has no effect.
type Edit struct {
	Key cluster.Key // the resource to change
	Rev int64       // the expected revision of its spec; 0 if it must not exist
	// Spec is the new spec. If it is nil, the resource is removed if Remove is set, and otherwise left unchanged.
	Spec   []byte
	Remove bool
	Record Change     // the change to the RunState's state
	Also   cluster.Op // a further write, if it has a Path; its guards are replaced
}

// maxEdits is the maximum number of edits in one request. Each takes up to three ops.
const maxEdits = cluster.MaxCommit / 3

// Edit applies each edit independently, and reports which were applied: all but those whose resource has changed. After
// an error, the outcome of the edits beyond len(applied) is unknown, and the caller must reload. It returns ErrFenced
// if the claim is at another epoch.
func (s *RunState) Edit(ctx context.Context, edits []Edit) (applied []bool, err error) {
	for len(edits) > 0 {
		n := countFittingEdits(edits)
		part, err := s.commitEdits(ctx, edits[:n])
		applied = append(applied, part...)
		if err != nil {
			return applied, fmt.Errorf("edit resources of %s: %w", s.key, err)
		}
		edits = edits[n:]
	}
	return applied, nil
}

// countFittingEdits returns how many of the first edits fit into one request, at least one.
func countFittingEdits(edits []Edit) int {
	size := 0
	for i, e := range edits {
		if size += len(e.Spec) + len(e.Record.Value) + 512; i == maxEdits || i > 0 && size > maxBytes {
			return i
		}
	}
	return len(edits)
}

// commitEdits sends edits in one request, and reports which were applied.
func (s *RunState) commitEdits(ctx context.Context, edits []Edit) (applied []bool, err error) {
	var ops []cluster.Op
	first := make([]int, len(edits)) // index of the first op of each
	for i, e := range edits {
		path := cluster.ResourcePath(e.Key)
		guards := []cluster.Guard{s.claim, {Path: path, Rev: e.Rev}}
		first[i] = len(ops)
		ops = append(ops, cluster.Op{
			If: guards, Path: cluster.StatePath(s.key, e.Record.Name), Value: e.Record.Value, Delete: e.Record.Delete,
		})
		if e.Spec != nil || e.Remove {
			ops = append(ops, cluster.Op{If: guards, Path: path, Value: e.Spec, Delete: e.Remove})
		}
		if e.Also.Path != "" {
			e.Also.If = guards
			ops = append(ops, e.Also)
		}
	}
	answer, err := s.batcher.store.Commit(ctx, ops)
	if err != nil {
		return nil, err
	}
	applied = make([]bool, len(edits))
	for i := range edits {
		result := answer.Results[first[i]]
		applied[i] = result.Done
		if applied[i] {
			continue
		}
		if claim := result.Read[0]; claim.Deleted || claim.Rev != s.claim.Rev {
			return nil, ErrFenced
		}
	}
	return applied, nil
}

// ReadSpecAt returns the spec of the RunState's resource as it was at a revision; its Rev is 0 if there was none. The
// error is lease.ErrForgotten if etcd has compacted that revision.
func (s *RunState) ReadSpecAt(ctx context.Context, rev int64) (spec cluster.Record, err error) {
	path := cluster.ResourcePath(s.key)
	err = s.batcher.store.List(ctx, lease.Range{Below: path, At: rev, Few: true}, func(b cluster.Batch) error {
		for _, r := range b.Records {
			if r.Path == path {
				spec = r
			}
		}
		return nil
	})
	if err != nil {
		return spec, fmt.Errorf("read an earlier spec of %s: %w", s.key, err)
	}
	return spec, nil
}
