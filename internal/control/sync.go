package control

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// syncMark is written below AppliedRoot together with a spec that Sync pauses. While both keys have the same revision,
// the pause is Sync's own, and Sync may lift it.
const syncMark = `{"owner":"drm.Sync"}`

// maxSyncErrors is how many invalid resources the error of Sync names.
const maxSyncErrors = 10

// Sync makes specs, by id, the only resources of a kind. It checks all of them before the first write, and removes
// resources only after the last one. Each write is a compare-and-swap, so a concurrent pause is never overwritten.
func (c *Client) Sync(ctx context.Context, kind string, specs map[string][]byte) error {
	if err := c.checkSpecs(ctx, kind, specs); err != nil {
		return err
	}
	for {
		writes, removals, err := c.planSync(ctx, kind, specs)
		if err != nil {
			return err
		}
		conflict, err := c.commitChanges(ctx, writes)
		if err == nil && !conflict && len(removals) > 0 {
			if conflict, err = c.commitChanges(ctx, removals); err == nil {
				err = c.forgetRemoved(ctx, kind, removals)
			}
		}
		if err != nil || !conflict {
			return err
		}
	}
}

// checkSpecs returns an error that names the invalid ids and specs.
func (c *Client) checkSpecs(ctx context.Context, kind string, specs map[string][]byte) error {
	if err := cluster.CheckID(kind); err != nil {
		return fmt.Errorf("kind: %w", err)
	}
	var invalid []error
	for _, id := range slices.Sorted(maps.Keys(specs)) {
		err := cluster.CheckID(id)
		if err == nil {
			err = c.checkSpec(ctx, kind, specs[id])
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			invalid = append(invalid, fmt.Errorf("%.300q: %w", id, err))
		}
	}
	if len(invalid) == 0 {
		return nil
	}
	return fmt.Errorf("nothing was written; %d of %d invalid: %w", len(invalid), len(specs), errors.Join(invalid[:min(len(invalid), maxSyncErrors)]...))
}

// planSync compares the store with specs.
func (c *Client) planSync(ctx context.Context, kind string, specs map[string][]byte) (writes, removals []Change, err error) {
	stored, err := c.listByID(ctx, specRoot, kind)
	if err != nil {
		return nil, nil, fmt.Errorf("read specs: %w", err)
	}
	marks, err := c.listByID(ctx, AppliedRoot, kind)
	if err != nil && !errors.Is(err, cluster.ErrRefused) { // a role may cover only specs
		return nil, nil, fmt.Errorf("read pauses: %w", err)
	}
	for _, id := range slices.Sorted(maps.Keys(specs)) {
		if change := c.planSyncChange(cluster.Key{Kind: kind, ID: id}, specs[id], stored[id], marks[id]); change.ops != nil {
			writes = append(writes, change)
		}
		delete(stored, id)
	}
	for _, id := range slices.Sorted(maps.Keys(stored)) {
		removals = append(removals, c.planSyncChange(cluster.Key{Kind: kind, ID: id}, nil, stored[id], marks[id]))
	}
	return writes, removals, nil
}

// listByID returns the records of a kind's resources below root. It skips keys that can't be resources.
func (c *Client) listByID(ctx context.Context, root, kind string) (map[string]cluster.Record, error) {
	records := map[string]cluster.Record{}
	return records, c.listRange(ctx, lease.Range{Below: kindPrefix(root, kind)}, func(r cluster.Record) {
		if _, key := splitPath(r.Path); cluster.CheckID(key.ID) == nil {
			records[key.ID] = r
		}
	})
}

// planSyncChange returns the change from stored to spec, which is nil for a removal. Absent records are zero.
func (c *Client) planSyncChange(key cluster.Key, spec []byte, stored, mark cluster.Record) Change {
	found, marked := Stored{Spec: stored, Check: c.cfg.Kind(key.Kind).Check}, string(mark.Value) == syncMark
	if marked && mark.Rev == stored.Rev {
		found.Mark = Mark{digestSpec(stored.Value), mark.Rev}
	}
	d := Manager{Exclusive: true}.Decide(key, spec, found)
	if d.Action == Unchanged && stored.Lease != 0 { // it would vanish with the lease
		d.Action = Changed
	}
	change := Change{Key: key, Action: d.Action, New: d.Spec}
	if d.Action == Unchanged {
		return change
	}
	var write cluster.Op
	if pauses := isPaused(spec) && !d.PausedByHand; pauses || marked {
		write = cluster.Op{Path: AppliedRoot + key.String(), Value: []byte(syncMark), Delete: !pauses}
	}
	change.addOps(d, 0, write, cluster.Guard{Path: cluster.ResourcePath(key), Rev: stored.Rev})
	return change
}

// commitChanges commits all changes, and reports whether a concurrent write has prevented any.
func (c *Client) commitChanges(ctx context.Context, changes []Change) (conflict bool, err error) {
	for rest := changes; len(rest) > 0; {
		n, err := c.commitBatch(ctx, rest)
		if err != nil {
			return false, err
		}
		rest = rest[n:]
	}
	return slices.ContainsFunc(changes, func(ch Change) bool { return !ch.Done }), nil
}

// forgetRemoved deletes the saved values of the resources of a kind whose prune marks etcd has refused.
func (c *Client) forgetRemoved(ctx context.Context, kind string, removals []Change) error {
	removedAt := map[cluster.Key]int64{}
	for _, change := range removals {
		if change.removesUnmarked() {
			removedAt[change.Key] = change.rev
		}
	}
	if len(removedAt) == 0 {
		return nil
	}
	return c.deleteSaved(ctx, kindPrefix(stateRoot, kind), removedAt)
}
