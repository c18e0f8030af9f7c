// Package statetest gives tests of resources a place to keep their state: a store on a real etcd, and a book on it.
package statetest

import (
	"context"
	"sync"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/state"
)

// Open opens a store, and a book on it, until the test ends.
func Open(t testing.TB, c lease.Config) (*lease.Store, *state.Book) {
	t.Helper()
	store, err := lease.Open(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = store.Close() })
	book := state.New(store, state.Options{})
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		if err := book.Run(ctx); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(func() { cancel(); running.Wait() })
	return store, book
}

// Put writes keys together, each followed by its value, and returns their revision; "" deletes.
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
