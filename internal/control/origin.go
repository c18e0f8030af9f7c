package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/state"
)

// Origin tells a resource whether the state under its name is its own, or that of a resource that was removed.
//
// A Manager that removes a resource leaves a prune mark, because the removal may be a mistake in its list that is about
// to be reverted. The mark is deleted together with the state. Custom kinds use a Lineage instead of an Origin.
type Origin struct {
	Created int64 // the revision at which the resource was created; 0 if it doesn't exist
	Pruned  int64 // the revision at which a Manager last removed a resource of this name, or 0
	Mark    PruneMark
}

// PruneMark describes a resource that a Manager has removed.
type PruneMark struct {
	// Created is the revision at which the resource was created. If it was pruned and put back for the same account
	// before, that is when it was first created.
	Created int64  `json:"created,string"`
	Account string `json:"account"` // see HashAccount and hashCustomSpec
}

// pruneMarkSuffix follows the name of a resource below AppliedRoot, where a deployer may write.
const pruneMarkSuffix = "/pruned"

func pruneMarkPath(key cluster.Key) string { return AppliedRoot + key.String() + pruneMarkSuffix }

func isPruneMark(op cluster.Op) bool {
	root, key := splitPath(op.Path)
	return root == AppliedRoot && strings.HasSuffix(key.ID, pruneMarkSuffix)
}

// newPruneMark returns the write of the prune mark for a spec.
func newPruneMark(key cluster.Key, spec cluster.Record) cluster.Op {
	hash := hashCustomSpec
	if IsBuiltIn(key.Kind) {
		hash = HashAccount
	}
	value, _ := json.Marshal(PruneMark{spec.Created, hash(spec.Value)}) // numbers and strings always encode
	return cluster.Op{Path: pruneMarkPath(key), Value: value}
}

// decodePruneMark returns the zero PruneMark for an absent or malformed value.
func decodePruneMark(value []byte) (m PruneMark) {
	_ = json.Unmarshal(value, &m)
	return m
}

// LinkPruneMarks makes each prune mark among ops keep the value of the stored one that it replaces, if both are of the
// same account. It changes nothing for a user who may not read them.
func LinkPruneMarks(ctx context.Context, read func(context.Context, ...string) ([]cluster.Record, error), ops []*cluster.Op) error {
	ops = slices.DeleteFunc(ops, func(op *cluster.Op) bool { return !isPruneMark(*op) })
	paths := make([]string, len(ops))
	for i, op := range ops {
		paths[i] = op.Path
	}
	stored, err := read(ctx, paths...)
	if err != nil && !errors.Is(err, cluster.ErrRefused) {
		return fmt.Errorf("read the marks of earlier prunes: %w", err)
	}
	for i, old := range stored {
		if decodePruneMark(old.Value).Account == decodePruneMark(ops[i].Value).Account {
			ops[i].Value = old.Value
		}
	}
	return nil
}

// ReadOrigin returns the Origin of a resource.
func ReadOrigin(ctx context.Context, store state.Store, key cluster.Key) (o Origin, err error) {
	var found []cluster.Record
	err = limit.RepeatIfLate(ctx, func() (err error) {
		found, err = store.Read(ctx, cluster.ResourcePath(key), pruneMarkPath(key))
		return err
	})
	if err != nil {
		return o, fmt.Errorf("find out whether %s was removed and put again: %w", key, err)
	}
	if spec := found[0]; !spec.Deleted {
		o.Created = spec.Created
	}
	if mark := found[1]; !mark.Deleted {
		o.Pruned, o.Mark = mark.Rev, decodePruneMark(mark.Value)
	}
	return o, nil
}

// IsRecreated reports whether the resource was removed and put again between the specs of two stamps.
func (o Origin) IsRecreated(stored, current Stamp) bool {
	return stored.SpecRev != 0 && stored.SpecRev < o.Created && o.Created <= current.SpecRev
}

// IsPruned reports whether the resource has been pruned since it had the spec of a stamp.
func (o Origin) IsPruned(stored Stamp) bool { return stored.SpecRev < o.Pruned }

// IsOtherAccount reports whether the resource was removed, and put again with another URL or other credentials, between
// the specs of two stamps. A prune mark is more recent than stored if the resource was edited and pruned without running.
func (o Origin) IsOtherAccount(stored, current Stamp) bool {
	account := stored.Account
	if o.IsPruned(stored) && o.Mark.Created <= stored.SpecRev {
		account = o.Mark.Account
	}
	return o.IsRecreated(stored, current) && account != "" && account != current.Account && stored.Account != current.Account
}
