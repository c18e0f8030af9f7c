package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/state"
)

// Origin tells a resource whether the state under its name is its own, or that of a resource that was removed.
//
// A Manager that removes a resource leaves a prune mark, because the removal may be a mistake in its list that is about
// to be reverted. The mark is deleted together with the state.
type Origin struct {
	Created int64 // the revision at which the resource was created; 0 if it doesn't exist
	Pruned  int64 // the revision at which a Manager last removed a resource of this name, or 0
	Mark    PruneMark
	// OwnFrom is the revision from which the saved values of a custom kind's resource are its own. It precedes Created
	// if the resource has returned from a prune with the same spec.
	OwnFrom int64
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
	return newOrigin(found[0], found[1]), nil
}

// ReadOrigin is the function ReadOrigin for a caller that has no state.Store.
func (c *Client) ReadOrigin(ctx context.Context, key cluster.Key) (Origin, error) {
	found, err := c.readPaths(ctx, cluster.ResourcePath(key), pruneMarkPath(key))
	if err != nil {
		return Origin{}, fmt.Errorf("find out whether %s was removed: %w", key, err)
	}
	return newOrigin(found[0], found[1]), nil
}

// newOrigin returns the Origin of a resource with the given records of its spec and its prune mark.
func newOrigin(spec, mark cluster.Record) Origin {
	o := Origin{OwnFrom: math.MaxInt64}
	if !spec.Deleted {
		o.Created, o.OwnFrom = spec.Created, spec.Created
	}
	if !mark.Deleted {
		o.Pruned, o.Mark = mark.Rev, decodePruneMark(mark.Value)
	}
	if o.Mark.Created != 0 && (spec.Deleted || o.Mark.Account == hashCustomSpec(spec.Value)) {
		o.OwnFrom = o.Mark.Created
	}
	return o
}

// Disowns reports whether the saved values of a run that began at revision rev belong to nobody, because its resource
// was removed since, and neither waits in its grace period nor has returned.
func (o Origin) Disowns(rev int64) bool {
	isRemoved := o.Created == 0 || o.Created > rev
	return isRemoved && (o.Pruned < rev || o.OwnFrom > rev)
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
