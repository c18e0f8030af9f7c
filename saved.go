package drm

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/state"
)

// The values under a resource's name may be those of a resource that was removed; see control.Origin. The functions in
// this file tell the two apart. Their callers hold the lock on r.runState.

// listSaved returns the values under the resource's name.
func (r *Resource) listSaved(ctx context.Context) ([]state.Record, error) {
	found, err := r.runState.Load(ctx)
	return slices.DeleteFunc(found, func(record state.Record) bool { return !strings.HasPrefix(record.Name, control.SavedDir) }), err
}

// readOwnValue returns the value that the resource has saved under a name. Its Rev is 0 if there is none. The first
// call of a run also ends the grace period of a prune.
func (r *Resource) readOwnValue(ctx context.Context, name string) (state.Record, error) {
	record, err := r.runState.Read(ctx, control.SavedDir+name)
	isOlder := record.Rev != 0 && record.Rev < r.claim.SpecRev
	if err != nil || r.isSettled && !isOlder {
		return record, err
	}
	origin, err := r.node.Control().ReadOrigin(ctx, r.claim.Key)
	if err != nil && (isOlder || !errors.Is(err, cluster.ErrRefused)) { // only an older value needs the permission
		return state.Record{}, err
	}
	if !r.isSettled && origin.Pruned != 0 && origin.Pruned < origin.Created && origin.Created <= r.claim.SpecRev {
		if err := r.settlePrune(ctx, origin); err != nil && !errors.Is(err, cluster.ErrRefused) { // etcd may be full
			return state.Record{}, err
		}
	}
	r.isSettled = true
	if isOlder && record.Rev < origin.OwnFrom {
		return state.Record{}, nil
	}
	return record, nil
}

// settlePrune ends the grace period of a resource that was pruned and put again. It saves the older values anew if they
// are its own, so that they outlast an edit, and otherwise deletes them.
func (r *Resource) settlePrune(ctx context.Context, origin control.Origin) error {
	found, err := r.listSaved(ctx)
	if err != nil {
		return err
	}
	for _, record := range found {
		if record.Rev >= origin.Created {
			continue
		}
		change := state.Change{Name: record.Name, Value: record.Value}
		if record.Rev < origin.OwnFrom {
			change = state.Change{Name: record.Name, Delete: true}
		}
		if err := r.runState.Write(r.held, change); err != nil {
			return err
		}
	}
	return r.node.Control().DeletePruneMark(r.held, r.claim.Key, origin.Pruned)
}

// deleteSavedIfRemoved deletes the saved values if the resource was removed during this run, even if it was created
// again. The handler may have saved values while it stopped, which the removing client could not delete. It takes the
// lock on r.runState itself.
func (r *Resource) deleteSavedIfRemoved() error {
	ctx, cancel := context.WithTimeout(r.held, timeouts.FinalWrite.Duration())
	defer cancel()
	began := max(r.claim.Epoch, r.claim.SpecRev) // SpecRev alone is too old if the run has the last good spec
	if origin, err := r.node.Control().ReadOrigin(ctx, r.claim.Key); err != nil || !origin.Disowns(began) {
		return err
	}
	if err := r.lockState(ctx); err != nil {
		return fmt.Errorf("wait for the last Save: %w", err)
	}
	defer r.unlockState()
	found, err := r.listSaved(ctx)
	for batch := range slices.Chunk(found, state.MaxChanges) {
		deletions := make([]state.Change, len(batch))
		for i, record := range batch {
			deletions[i] = state.Change{Name: record.Name, Delete: true}
		}
		if err == nil {
			err = r.runState.Write(ctx, deletions...)
		}
	}
	return err
}
