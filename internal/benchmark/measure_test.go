package benchmark

import (
	"context"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/lease"
)

// Nodes claim, take over and hand off, the ledger records each run, and etcd is left clean.
func TestClusterOnEtcd(t *testing.T) {
	const n = 120
	e := etcdtest.Start(t)
	cfg := lease.Config{Endpoints: e.Endpoints(), Prefix: "/test/"}
	client, err := Client(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), long.Timeout())
	defer cancel()
	scratch := &Scratch{Client: client, Prefix: cfg.Prefix, TTL: 2 * time.Minute}
	if err := scratch.Resources(ctx, n); err != nil {
		t.Fatal(err)
	}
	c := NewCluster(cfg, 0)
	defer func() {
		if err := c.Close(ctx); err != nil {
			t.Error(err)
		}
	}()
	took, err := c.Filled(ctx, n, cluster.Node{ID: "a", Weight: 2 * cluster.StandardWeight}, cluster.Node{ID: "b"}, cluster.Node{ID: "c"})
	if err != nil || took <= 0 {
		t.Fatalf("filled in %v: %v", took, err)
	}
	if c.Fullest() != "a" || c.Held("a") != n/2 {
		t.Errorf("%s holds the most, a has %d; want a with %d", c.Fullest(), c.Held("a"), n/2)
	}
	held, took, err := c.Crash(ctx, "a")
	if err != nil || held != n/2 || took < 0 || c.Held("b")+c.Held("c") != n {
		t.Errorf("crash: %d taken over in %v, b and c hold %d and %d: %v", held, took, c.Held("b"), c.Held("c"), err)
	}
	before, given := c.Ever(), c.Held("b")
	if err := c.Leave(ctx, "b"); err != nil {
		t.Fatal(err)
	}
	if err := c.Wait(ctx, func(now Now) bool { return now.Running == n }); err != nil { // c may be about to start the last
		t.Fatal(err)
	}
	if gaps := c.Gaps(before); len(gaps) != given || c.Held("c") != n {
		t.Errorf("leave: %d gaps of %d moves, c holds %d of %d", len(gaps), given, c.Held("c"), n)
	}
	if c.Overlaps() != 0 || c.TermsLost() != 0 {
		t.Errorf("%d overlaps, %d terms lost", c.Overlaps(), c.TermsLost())
	}
	if err := c.Close(ctx); err != nil {
		t.Error(err)
	}
	if err := scratch.Clean(ctx); err != nil {
		t.Error(err)
	}
	requireEmpty(ctx, t, client)
}

// requireEmpty fails the test unless etcd has neither keys nor leases.
func requireEmpty(ctx context.Context, t *testing.T, client *clientv3.Client) {
	t.Helper()
	keys, err := client.Get(ctx, "", clientv3.WithPrefix())
	if err != nil {
		t.Fatal(err)
	}
	leases, err := client.Leases(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if keys.Count != 0 || len(leases.Leases) != 0 {
		t.Errorf("%d keys and %d leases are left", keys.Count, len(leases.Leases))
	}
}

// Two concurrent runs of one resource count as an overlap.
func TestTheLedgerCountsOverlaps(t *testing.T) {
	l := NewLedger()
	one := cluster.Claim{Key: cluster.Key{Kind: Kind, ID: "r"}, Node: "a", Epoch: 1}
	two := cluster.Claim{Key: one.Key, Node: "b", Epoch: 2}
	first := l.recordStart(one)
	second := l.recordStart(two)
	l.recordEnd(first)
	l.recordEnd(second)
	l.recordEnd(l.recordStart(one))
	if l.Overlaps() != 1 || l.Ever() != 3 || l.Held("a") != 0 || len(l.Gaps(0)) != 2 {
		t.Errorf("%d overlaps of %d runs, a holds %d, %d gaps; want 1, 3, 0 and 2", l.Overlaps(), l.Ever(), l.Held("a"), len(l.Gaps(0)))
	}
}

func TestSpreadOf(t *testing.T) {
	var all []time.Duration
	for i := range 200 {
		all = append(all, time.Duration(200-i))
	}
	if got, want := SpreadOf(all), (Spread{200, 101, 199, 200}); got != want {
		t.Errorf("spread %v, want %v", got, want)
	}
	if got := SpreadOf(nil); got != (Spread{}) {
		t.Errorf("spread of nothing: %v", got)
	}
}
