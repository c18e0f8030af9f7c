package control

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// A resource that was healthy before the drain must be healthy on its new node. The drain doesn't wait for one that was
// already in trouble.
func TestDrainWaitsForHealthyResources(t *testing.T) {
	was, now := cluster.Key{Kind: "websocket", ID: "was"}, cluster.Key{Kind: "websocket", ID: "now"}
	p := DrainProgress{
		node: "a", held: map[cluster.Key]bool{was: true, now: true}, before: map[cluster.Key]*Status{was: {}},
		byNode: map[string]int{"b": 2}, Left: map[cluster.Key]string{}, confirmed: true, settledAt: time.Unix(1, 0),
	}
	if got := p.String(); got != "a: 0 of 2 still here, 2 on b, checking that they run" {
		t.Error(got)
	}
	trouble := newStatus(cluster.Status{Node: "b", State: "backing_off", Error: "refused"})
	if p.compareStatuses(map[cluster.Key]*Status{was: trouble, now: trouble}) || p.StillFailing != 1 {
		t.Errorf("a new trouble is passed over: %+v", p)
	}
	p.Left = p.newTroubles
	if got := p.String(); !strings.HasSuffix(got, "1 in trouble there, such as websocket/now: in trouble on b: backing_off: refused") {
		t.Errorf("%q", got)
	}
	if !p.compareStatuses(map[cluster.Key]*Status{was: trouble}) {
		t.Errorf("an old trouble is waited for: %+v", p)
	}
}

// movingStore moves a node's key to another lease before the first write, as the node does after an election.
type movingStore struct {
	*memoryStore
	move func()
}

func (s movingStore) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	if ops[0].Path != "" {
		s.move()
	}
	return s.memoryStore.Commit(ctx, ops)
}

func TestCordonFollowsAKeyThatMoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newMemoryStore()
		register := func(id cluster.LeaseID) {
			_, grantErr := store.client.Grant(t.Context(), id, time.Minute)
			_, err := store.Commit(t.Context(), []cluster.Op{{Path: cluster.NodePath("a"), Value: []byte("{}"), Lease: id}})
			if err := errors.Join(grantErr, err); err != nil {
				t.Fatal(err)
			}
		}
		register(1)
		client := New(Config{Store: movingStore{store, sync.OnceFunc(func() { register(2) })}})
		_, err := client.putCordonUntilExit(t.Context(), &Cordon{Node: "a"}, "")
		if cordon, _ := store.memory.Get(cluster.CordonPath("a")); err != nil || cordon.Lease != 2 {
			t.Errorf("got the lease %d and the error %v, want the lease 2", cordon.Lease, err)
		}
	})
}
