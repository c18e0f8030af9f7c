package control

import (
	"context"
	"fmt"
	"strconv"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/state"
)

// Origin tells a resource whether the state under its name is its own, or that of a resource that was removed.
//
// A Manager that removes a resource of a built-in kind leaves a prune mark, because the removal may be a mistake in its
// list that is about to be reverted. The resource trim/topics deletes the mark together with the state.
type Origin struct {
	Created int64 // the revision at which the resource was created; 0 if it doesn't exist
	// Pruned is the revision at which a Manager last removed a resource of this name, or 0. PrunedCreated is the
	// revision at which that resource had been created.
	Pruned, PrunedCreated int64
}

// pruneMarkSuffix follows the name of a resource below AppliedRoot, where a deployer may write.
const pruneMarkSuffix = "/pruned"

func pruneMarkPath(key cluster.Key) string { return AppliedRoot + key.String() + pruneMarkSuffix }

// newPruneMark returns the write of the prune mark for a spec. It is empty for a custom kind, whose saved values don't
// outlive it, and whose cluster may have no trim/topics.
func newPruneMark(key cluster.Key, spec cluster.Record) cluster.Op {
	if !IsBuiltIn(key.Kind) {
		return cluster.Op{}
	}
	return cluster.Op{Path: pruneMarkPath(key), Value: strconv.AppendInt(nil, spec.Created, 10)}
}

// ReadOrigin returns the Origin of a resource.
func ReadOrigin(ctx context.Context, store state.Store, key cluster.Key) (o Origin, err error) {
	found, err := store.Read(ctx, cluster.ResourcePath(key), pruneMarkPath(key))
	if err != nil {
		return o, fmt.Errorf("find out whether %s was removed and put again: %w", key, err)
	}
	if spec := found[0]; !spec.Deleted {
		o.Created = spec.Created
	}
	if mark := found[1]; !mark.Deleted {
		o.Pruned = mark.Rev
		o.PrunedCreated, _ = strconv.ParseInt(string(mark.Value), 10, 64) // 0 if it is malformed
	}
	return o, nil
}

// IsRecreated reports whether the resource was removed and put again between two revisions of its spec. earlier is 0 if
// it is unknown.
func (o Origin) IsRecreated(earlier, later int64) bool {
	return earlier != 0 && earlier < o.Created && o.Created <= later
}
