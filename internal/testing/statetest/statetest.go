// Package statetest provides a state.Batcher on a real etcd for the tests of resources.
package statetest

import (
	"context"
	"sync"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/lease"
)

// Open opens a store and runs a state.Batcher on it until the test ends.
func Open(t testing.TB, c lease.Config) (*lease.Store, *state.Batcher) {
	t.Helper()
	store, err := lease.Open(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = store.Close() })
	return store, Run(t, store)
}

// Run runs a state.Batcher on a store, such as state.EmptyStore, until the test ends.
func Run(t testing.TB, store state.Store) *state.Batcher {
	batcher := state.New(store, state.Options{})
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		if err := batcher.Run(ctx); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(func() { cancel(); running.Wait() })
	return batcher
}

// Put writes alternating keys and values in one commit, and returns its revision. An empty value deletes the key.
func Put(t testing.TB, store *lease.Store, pairs ...string) int64 {
	t.Helper()
	var ops []cluster.Op
	for i := 0; i < len(pairs); i += 2 {
		ops = append(ops, cluster.Op{Path: pairs[i], Value: []byte(pairs[i+1]), Delete: pairs[i+1] == ""})
	}
	answer, err := store.Commit(context.Background(), ops)
	if err != nil {
		t.Fatal(err)
	}
	return answer.Rev
}
