package eventlog

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/lease"
)

type lookFunc func(ctx context.Context, topic string, after *events.Position, limit int) (Excerpt, error)

func lookInStore(store *lease.Store) lookFunc {
	return func(ctx context.Context, topic string, after *events.Position, limit int) (Excerpt, error) {
		return ReadTopic(ctx, store, topic, after, limit)
	}
}

// Pages from etcd and from the index have each event once, also if a transaction is larger than a page and its spare keys.
func TestPagesCoverATopic(t *testing.T) {
	t.Parallel()
	r := newRig(t, Options{}, "--max-txn-ops=1000").run()
	if err := r.Inventory().CatchUp(r.ctx); err != nil {
		t.Fatal(err)
	}
	var want []string
	for txn, size := range []int{1, 3 * spareKeys, 1, 128, 128, 2, 2 * spareKeys} {
		var pairs []string
		for i := range size {
			name := fmt.Sprintf("orders/e%03d-%d", i, 9-txn)
			pairs, want = append(pairs, name, "1"), append(want, name)
		}
		r.publish(pairs...)
	}
	for _, i := range []int{len(want) - 2, 5} {
		r.del(want[i])
		want = slices.Delete(want, i, i+1)
	}
	for name, look := range map[string]lookFunc{"index": r.ReadTopic, "etcd": lookInStore(r.store)} {
		var got []events.Event
		for after, more := (events.Position{}), true; more; after = got[len(got)-1].At {
			page, err := look(r.ctx, "orders", &after, 100)
			if err != nil || len(page.Events) != min(100, len(want)-len(got)) {
				t.Fatalf("%s: %d events after %s, %v; want a full page", name, len(page.Events), after, err)
			}
			got, more = append(got, page.Events...), page.More
		}
		r.expectNames(got, want...)
		last, err := look(r.ctx, "orders", nil, 3)
		if err != nil {
			t.Fatal(err)
		}
		r.expectNames(last.Events, want[len(want)-3:]...)
	}
}

// A page costs the same in a topic of ten times the size, and the index lists no keys. Not parallel: it counts
// allocations.
func TestAPageReadsWhatItReturns(t *testing.T) {
	endpoints := etcdtest.Start(t).Endpoints()
	var listings atomic.Int64
	store, err := lease.Open(lease.Config{Endpoints: endpoints, FreshEvery: time.Hour, Observe: func(op string, _ time.Duration, _ error) {
		if op == "list" {
			listings.Add(1)
		}
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = store.Close() })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	r := &rig{Log: Open(store, Options{}), t: t, ctx: ctx, client: etcdtest.Client(t, endpoints)}
	r.publishMany("small", 500, "1")
	r.publishMany("large", 5000, "1")
	end := events.Position{Rev: r.publish("other/1", "1")}
	for after, want := range map[*events.Position]int{nil: 10, {}: 10, &end: 0} {
		countAllocations := func(topic string) float64 {
			return testing.AllocsPerRun(1, func() {
				if page, err := r.ReadTopic(ctx, topic, after, 10); len(page.Events) != want || err != nil { // the Log doesn't run yet
					t.Errorf("%d events of %s after %v, %v; want %d", len(page.Events), topic, after, err, want)
				}
			})
		}
		if small, large := countAllocations("small"), countAllocations("large"); large > 2*small {
			t.Errorf("a page after %v took %.0f allocations; want at most twice the %.0f in a small topic", after, large, small)
		}
	}
	if err := r.run().Inventory().CatchUp(ctx); err != nil {
		t.Fatal(err)
	}
	listings.Store(0)
	for i := range 20 {
		name := fmt.Sprint("large/new", i)
		r.publish(name, "1")
		if _, err := r.client.Put(ctx, "/elsewhere", ""); err != nil { // the watch doesn't see it
			t.Fatal(err)
		}
		page, err := r.ReadTopic(ctx, "large", nil, 1)
		if r.expectNames(page.Events, name); err != nil || listings.Load() > 0 {
			t.Fatalf("%d listings, %v; want none", listings.Load(), err)
		}
	}
}
