package control

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// A handler's saved values end with their resource, unless a Manager has pruned it. They then wait for a grace period,
// in case the resource returns with the same spec. Three parties delete them:
//
//   - the client that removes the resource;
//   - the resource's last run, which may have saved more while it stopped;
//   - a Sweeper or the resource trim/topics, whatever the others have left.
//
// None of them has to be in time, because a run ignores the values that its Origin excludes.

// SavedDir is the directory, below a resource's state, of the values that a handler saves.
const SavedDir = "saved/"

// hashCustomSpec is HashAccount for a custom kind. drm doesn't know which of its fields name the account, so all count.
func hashCustomSpec(spec []byte) string { return digestSpec(setPause(spec, false)) }

// DeletePruneMark deletes the prune mark of a resource, unless it is no longer at revision rev.
func (c *Client) DeletePruneMark(ctx context.Context, key cluster.Key, rev int64) error {
	path := pruneMarkPath(key)
	_, err := c.cfg.Store.Commit(ctx, []cluster.Op{{If: []cluster.Guard{{Path: path, Rev: rev}}, Path: path, Delete: true}})
	if err != nil && !errors.Is(err, cluster.ErrRefused) {
		return fmt.Errorf("delete the prune mark of %s: %w", key, err)
	}
	return nil
}

// DeleteSavedValues deletes the values that were saved for a removed resource up to revision rev, and ends the grace
// period of an earlier prune.
//
// A user without permission gets no error, because a Sweeper deletes what remains. The state of built-in kinds is not
// touched; the resource trim/topics deletes it after its grace period.
func (c *Client) DeleteSavedValues(ctx context.Context, key cluster.Key, rev int64) error {
	if !IsBuiltIn(key.Kind) {
		o, err := c.ReadOrigin(ctx, key)
		if o.Pruned != 0 && o.Pruned <= rev {
			err = c.DeletePruneMark(ctx, key, o.Pruned)
		}
		if err != nil && !errors.Is(err, cluster.ErrRefused) {
			return err
		}
	}
	return c.deleteSaved(ctx, cluster.StatePath(key, SavedDir), map[cluster.Key]int64{key: rev})
}

// deleteSaved deletes the saved values below a path that are older than the removal of their resource.
func (c *Client) deleteSaved(ctx context.Context, below string, removedAt map[cluster.Key]int64) error {
	var ops []cluster.Op
	err := c.listRange(ctx, lease.Range{Below: below, KeysOnly: true, Few: true}, func(r cluster.Record) {
		if key := findOwner(r.Path); isSavedValue(key, r.Path) && r.Rev <= removedAt[key] {
			ops = append(ops, cluster.Op{If: []cluster.Guard{{Path: r.Path, Rev: r.Rev}}, Path: r.Path, Delete: true})
		}
	})
	for batch := range slices.Chunk(ops, cluster.MaxCommit) {
		if err == nil {
			_, err = c.cfg.Store.Commit(ctx, batch)
		}
	}
	if err != nil && !errors.Is(err, cluster.ErrRefused) && !errors.Is(err, errors.ErrUnsupported) {
		return fmt.Errorf("delete the saved values below %s: %w", below, err)
	}
	return nil
}

// findOwner returns the resource of a path of the form ROOT/KIND/ID or ROOT/KIND/ID/NAME.
func findOwner(path string) cluster.Key {
	_, key := splitPath(path)
	key.ID, _, _ = strings.Cut(key.ID, "/")
	return key
}

func isSavedValue(key cluster.Key, path string) bool {
	return strings.HasPrefix(path, cluster.StatePath(key, SavedDir))
}
