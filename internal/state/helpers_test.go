package state

import (
	"context"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/lease"
)

func TestMain(m *testing.M) {
	long.SetParallelism(8)
	os.Exit(m.Run())
}

// waitLimit is how long a test waits for something that should happen immediately.
var waitLimit = long.Timeout()

func testContext(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
	t.Cleanup(cancel)
	return ctx
}

func open(t testing.TB, endpoints []string, configure ...func(*lease.Config)) *lease.Store {
	t.Helper()
	cfg := lease.Config{Endpoints: endpoints, FreshEvery: 50 * time.Millisecond, RequestTimeout: 30 * time.Second}
	for _, c := range configure {
		c(&cfg)
	}
	s, err := lease.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

// runBatcher runs a Batcher until the test ends.
func runBatcher(t testing.TB, s *lease.Store, o Options) *Batcher {
	t.Helper()
	b := New(s, o)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		if err := b.Run(ctx); err != nil {
			t.Errorf("run: %v", err)
		}
	})
	t.Cleanup(func() { cancel(); running.Wait() })
	return b
}

// claim writes a claim and returns it as its holder sees it.
func claim(t testing.TB, s *lease.Store, id string) cluster.Claim {
	t.Helper()
	k := cluster.Key{Kind: "webhook", ID: id}
	return cluster.Claim{Key: k, Epoch: commit(t, s, cluster.Op{Path: cluster.ClaimPath(k), Value: []byte(`{"node":"a"}`)}).Rev}
}

func commit(t testing.TB, s *lease.Store, ops ...cluster.Op) cluster.Answer {
	t.Helper()
	a, err := s.Commit(testContext(t), ops)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// loadState returns the stored values of a resource by name.
func loadState(t testing.TB, s *lease.Store, k cluster.Key) map[string]string {
	t.Helper()
	records, err := Load(testContext(t), s, k)
	if err != nil {
		t.Fatal(err)
	}
	found := map[string]string{}
	for _, r := range records {
		found[r.Name] = string(r.Value)
	}
	return found
}

func put(name, value string) Change { return Change{Name: name, Value: []byte(value)} }
