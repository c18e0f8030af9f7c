package crash

import (
	"context"
	"encoding/json"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
)

// fleet runs the resource tenant on one node at a time.
type fleet struct {
	t      *testing.T
	memory *clustertest.Memory
}

func newFleet(t *testing.T) fleet {
	f := fleet{t, clustertest.NewMemory(1)}
	f.memory.Put(cluster.ResourcePath(tenant), `{}`)
	return f
}

// startSignal is a runner that sends a value at each start.
type startSignal chan struct{}

func (startSignal) Check(json.RawMessage) error { return nil }

func (s startSignal) Run(ctx context.Context, _ cluster.Claim) error {
	s <- struct{}{}
	<-ctx.Done()
	return nil
}

// expectRun runs a node of a version for 20 s, and checks whether it starts the tenant.
func (f fleet) expectRun(version string, want bool) {
	f.t.Helper()
	began, started := time.Now(), make(startSignal, 1)
	loop, err := cluster.New(cluster.Config{
		Self: cluster.Node{ID: "b", Version: version}, Store: f.memory.Client("b"), Runners: map[string]cluster.Runner{tenant.Kind: started},
		Clock: func() cluster.Instant { return cluster.Instant(time.Hour + time.Since(began)) },
	})
	if err != nil {
		f.t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(f.t.Context(), 20*time.Second)
	defer cancel()
	if err := loop.Run(ctx); err != nil {
		f.t.Fatal(err)
	}
	if got := len(started) > 0; got != want {
		f.t.Errorf("want %s to run the tenant: %v; got %v", version, want, got)
	}
}

// expectHolds lets the tenant crash a node of a version once for each of the holds that should result.
func (f fleet) expectHolds(version string, want ...time.Duration) {
	f.t.Helper()
	const term = cluster.TermID(7)
	ctx, store := f.t.Context(), f.memory.Client("supervisor")
	if _, err := store.Grant(ctx, term.Lease(1), time.Hour); err != nil {
		f.t.Fatal(err)
	}
	if _, err := store.Commit(ctx, []cluster.Op{
		{Path: cluster.NodePath("a"), Value: []byte(`{"version":"` + version + `"}`), Lease: term.Lease(1)},
		{Path: cluster.ClaimPath(tenant), Value: []byte(`{"node":"a"}`), Lease: term.Lease(1)},
	}); err != nil {
		f.t.Fatal(err)
	}
	got := make([]time.Duration, len(want))
	for i := range got {
		got[i], _ = Record(ctx, store, term, Cause{tenant, "panic: x"})
	}
	if err := store.Revoke(ctx, term.Lease(1)); err != nil || !slices.Equal(got, want) {
		f.t.Errorf("want the holds %v for %s, got %v and %v", want, version, got, err)
	}
}

func TestHoldBelongsToTheVersionThatCrashed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		f.expectHolds("v2", 0, 0, 2*time.Minute, 4*time.Minute)
		f.expectRun("v2", false)
		f.expectRun("v2", false) // from the status that the last holder has written
		f.expectRun("v1", true)
		f.expectHolds("v1", 0)
		f.expectHolds("v2", 8*time.Minute)
	})
}

// The versions must not end each other's counts or holds, or the tenant would crash them in turns for ever.
func TestTwoVersionsThatCrashAreBothSpared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		for _, hold := range []time.Duration{0, 0, 2 * time.Minute} {
			f.expectHolds("v1", hold)
			f.expectHolds("v2", hold)
		}
		f.expectRun("v1", false)
		f.expectRun("v2", false)
		f.expectRun("v3", true)
	})
}

func TestVersionsThatNoLongerCrashAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		f.expectHolds("v1", 0)
		time.Sleep(streakWindow + time.Second)
		f.expectHolds("v2", 0)
		var stored struct{ Versions map[string]any }
		record, _ := f.memory.Get(cluster.StatePath(tenant, streakName))
		if err := json.Unmarshal(record.Value, &stored); err != nil || len(stored.Versions) != 1 {
			t.Errorf("want one version, got %s", record.Value)
		}
	})
}

// Release 0.6 names no version, so its hold applies to all, and the next crash continues its count.
func TestCrashesOfRelease06(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		f.memory.Put(cluster.StatePath(tenant, "crashes"), `{"count":3,"next_try":"2000-01-01T00:02:00Z"}`)
		f.memory.Put(cluster.StatusPath(tenant), `{"node":"a","epoch":3,"state":"failed","last_error":"held back for 2m0s after 3 crashes in a row, `+
			`unless it is edited or retried with drm retry: one of its goroutines crashed the process of node a, whose log has the stack: panic: x",`+
			`"attempts":3,"since":"2000-01-01T00:00:00Z","next_try":"2000-01-01T00:02:00Z","spec_revision":2,"retry_after":"2m0s"}`)
		f.expectRun("v1", false)
		f.expectHolds("v1", 4*time.Minute)
	})
}
