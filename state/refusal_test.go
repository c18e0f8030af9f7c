//go:build e2e

package state

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
)

// refusingStore is the in-memory store, which refuses requests about resources whose id begins with "bad".
type refusingStore struct {
	slowStore
	memory   *clustertest.Memory
	down     atomic.Bool // every request has an unknown outcome
	repaired atomic.Bool // nothing is refused
}

func newRefusingStore() *refusingStore {
	memory := clustertest.NewMemory(1)
	return &refusingStore{slowStore: slowStore{client: memory.Client("a")}, memory: memory}
}

func (s *refusingStore) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	switch {
	case s.down.Load():
		return cluster.Answer{}, errors.New("no response")
	case !s.repaired.Load() && slices.ContainsFunc(ops, func(op cluster.Op) bool { return strings.Contains(op.Path, "/bad") }):
		return cluster.Answer{}, cluster.ErrRefused
	}
	return s.slowStore.Commit(ctx, ops)
}

func (s *refusingStore) claim(id string) cluster.Claim {
	return cluster.Claim{Key: target(id), Epoch: s.memory.Put(cluster.ClaimPath(target(id)), "{}")}
}

func (s *refusingStore) expectValue(t *testing.T, path, want string) {
	t.Helper()
	answer, err := s.client.Commit(t.Context(), []cluster.Op{{Read: []string{path}}})
	if err != nil {
		t.Fatal(err)
	}
	if got := string(answer.Results[0].Read[0].Value); got != want {
		t.Errorf("%s: want %q, got %q", path, want, got)
	}
}

// The refused ops of the outbox let others pass. They are kept, in order, until the store accepts them.
func TestRefusedOpDoesNotBlockTheOutbox(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newRefusingStore()
		b := New(s, Options{})
		bad, good := s.claim("bad"), s.claim("good")
		for i, c := range []cluster.Claim{bad, bad, good} {
			b.outbox.add(cluster.Op{Path: cluster.AskPath(c.Key, "x"), Value: fmt.Append(nil, i)})
		}
		go func() { _ = b.Run(t.Context()) }()
		time.Sleep(time.Second)
		s.expectValue(t, cluster.AskPath(good.Key, "x"), "2")
		s.repaired.Store(true)
		time.Sleep(time.Second)
		s.expectValue(t, cluster.AskPath(bad.Key, "x"), "1")
	})
}
