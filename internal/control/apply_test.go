package control

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// A concurrent change between the plan and the write is kept, and stops the prune.
func TestApplyKeepsConcurrentChanges(t *testing.T) {
	for _, before := range []string{"", `{"n":0}`} {
		store := newMemoryStore()
		c := New(Config{Store: store, Kind: func(string) Kind { return Kind{Check: func(json.RawMessage) error { return nil }} }})
		plan := func(key cluster.Key) *Plan {
			p, err := c.PlanApply(t.Context(), []Wanted{{Key: key, Spec: []byte(`{"ours":1}`)}}, ApplyOptions{
				Force: true, Prune: true, MaxRemoval: 1,
			})
			if err != nil {
				t.Fatal(err)
			}
			return p
		}
		old, path := cluster.Key{Kind: keyA.Kind, ID: "old"}, cluster.ResourcePath(keyA)
		if err := c.Apply(t.Context(), plan(old)); err != nil {
			t.Fatal(err)
		}
		if before != "" {
			store.memory.Put(path, before)
		}
		p := plan(keyA)
		store.memory.Put(path, `{"theirs":1}`)
		if err := c.Apply(t.Context(), p); !errors.Is(err, errRaced) || store.value(path) != `{"theirs":1}` {
			t.Errorf("it was %q: error %v, spec %s", before, err, store.value(path))
		}
		if p.Removals != 1 || store.value(cluster.ResourcePath(old)) == "" {
			t.Errorf("pruned after a failed write (%d removals planned)", p.Removals)
		}
	}
}

func TestExceedsMaxRemoval(t *testing.T) {
	if ExceedsMaxRemoval(29, 100, 0.29) || !ExceedsMaxRemoval(30, 100, 0.29) || ExceedsMaxRemoval(0, 0, 0) {
		t.Error("the limit itself must be allowed, and nothing above it")
	}
}

func (s *memoryStore) List(_ context.Context, r lease.Range, each func(cluster.Batch) error) error {
	return each(cluster.Batch{Records: s.memory.List(r.Below)})
}

// refusingStore refuses every request that writes a prune mark, as etcd does when it is full.
type refusingStore struct{ *memoryStore }

func (s refusingStore) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	if slices.ContainsFunc(ops, func(op cluster.Op) bool { return op.Path == "applied/webhook/a/pruned" }) {
		return cluster.Answer{}, cluster.ErrRefused
	}
	return s.memoryStore.Commit(ctx, ops)
}

func TestPruneWithoutPermissionForItsMark(t *testing.T) {
	store := refusingStore{newMemoryStore()}
	store.memory.Put("resources/webhook/a", "{}")
	if err := New(Config{Store: store}).Sync(t.Context(), "webhook", nil); err != nil || store.value("resources/webhook/a") != "" {
		t.Errorf("the error is %v and the spec %q; want neither", err, store.value("resources/webhook/a"))
	}
}
