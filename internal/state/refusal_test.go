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
	return &refusingStore{client: memory.Client("a"), memory: memory}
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

// Writes that are refused after an unknown outcome let others pass. They never fail as refused, which would mean that
// nothing was written.
func TestRefusedRetriesDoNotBlockOtherWrites(t *testing.T) {
	for ending, want := range map[string]error{"repair": nil, "cancel": ErrUnknownOutcome, "stop": ErrUnknownOutcome} {
		synctest.Test(t, func(t *testing.T) {
			s := newRefusingStore()
			b := New(s, Options{})
			running, stop := context.WithCancel(t.Context())
			defer stop()
			go func() { _ = b.Run(running) }()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			s.down.Store(true)
			results := make(chan error, maxInFlight)
			for i := range maxInFlight {
				go func() { results <- b.Open(s.claim(fmt.Sprint("bad", i))).Write(ctx, put("cursor", "1")) }()
				time.Sleep(time.Second)
			}
			s.down.Store(false)
			time.Sleep(5 * time.Second)
			if err := b.Open(s.claim("good")).Write(ctx, put("cursor", "1")); err != nil {
				t.Fatalf("want the healthy write stored, got %v", err)
			}
			map[string]func(){"repair": func() { s.repaired.Store(true) }, "cancel": cancel, "stop": stop}[ending]()
			for range maxInFlight {
				if err := <-results; !errors.Is(err, want) || errors.Is(err, cluster.ErrRefused) {
					t.Errorf("after a %s: want %v, got %v", ending, want, err)
				}
			}
		})
	}
}
