package sample

import (
	"context"
	"slices"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// emptyStore is a state.Store that accepts every write and keeps nothing. A run reads its state only when it starts.
type emptyStore struct{}

func (emptyStore) Commit(_ context.Context, ops []cluster.Op) (cluster.Answer, error) {
	return cluster.Answer{Results: slices.Repeat([]cluster.Result{{Done: true}}, len(ops))}, nil
}

func (emptyStore) Read(_ context.Context, paths ...string) ([]cluster.Record, error) {
	return slices.Repeat([]cluster.Record{{Deleted: true}}, len(paths)), nil
}

func (emptyStore) List(context.Context, lease.Range, func(cluster.Batch) error) error { return nil }

func (emptyStore) FollowRange(ctx context.Context, _ lease.Range, _ chan<- cluster.Batch) error {
	<-ctx.Done()
	return ctx.Err()
}
