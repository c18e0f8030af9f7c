package state

import (
	"context"
	"slices"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// EmptyStore is a Store that accepts every write and keeps nothing. It serves runs without etcd, which
// read their state only when they start.
type EmptyStore struct{}

// Commit implements Store.
func (EmptyStore) Commit(_ context.Context, ops []cluster.Op) (cluster.Answer, error) {
	return cluster.Answer{Results: slices.Repeat([]cluster.Result{{Done: true}}, len(ops))}, nil
}

// Read implements Store.
func (EmptyStore) Read(_ context.Context, paths ...string) ([]cluster.Record, error) {
	return slices.Repeat([]cluster.Record{{Deleted: true}}, len(paths)), nil
}

// List implements Store.
func (EmptyStore) List(context.Context, lease.Range, func(cluster.Batch) error) error { return nil }

// FollowRange implements Store.
func (EmptyStore) FollowRange(ctx context.Context, _ lease.Range, _ chan<- cluster.Batch) error {
	<-ctx.Done()
	return ctx.Err()
}
