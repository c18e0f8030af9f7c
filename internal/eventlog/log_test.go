package eventlog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/lease"
)

func TestASubscriptionGivesItsTopicsInOrder(t *testing.T) {
	r := newRig(t, Options{}).run()
	r.publish("orders/2", "1", "other/1", "0", "orders/1", "1", "billing.eu/x", "1")
	sub := r.Subscribe([]string{"orders", "billing.*", "billing.eu", "ord*"}, events.Position{})
	defer sub.Close()
	r.expectNames(r.next(sub, 3), "billing.eu/x", "orders/1", "orders/2")
	r.publish("orders/9", "1", "orders/3", "1", "billing.us/a.b", "1")
	r.publish("orders/0", "1")
	got := r.next(sub, 4)
	if got[0].Topic != "billing.us" || got[0].ID[:4] != "evt_" {
		t.Errorf("the event under an odd key is %+v", got[0])
	}
	r.expectNames(got[1:], "orders/3", "orders/9", "orders/0")
	g := r.Subscribe([]string{"orders"}, got[1].At)
	defer g.Close()
	r.expectNames(r.next(g, 2), "orders/9", "orders/0")
}

func TestAnOverwrittenKeyIsAnotherEvent(t *testing.T) {
	r := newRig(t, Options{}).run()
	k := cluster.Key{Kind: "webhook", ID: "w"}
	if _, err := r.client.Put(r.ctx, "/drm/"+cluster.ResourcePath(k), "{}"); err != nil {
		t.Fatal(err)
	}
	r.publish("orders/1", "1")
	after, err := r.Origin(r.ctx, k)
	if err != nil {
		t.Fatal(err)
	}
	sub := r.Subscribe([]string{"orders"}, after)
	defer sub.Close()
	first := r.next(sub, 1)[0]
	rev := r.publish("orders/1", "2")
	second := r.next(sub, 1)[0]
	if second.ID != fmt.Sprintf("1-r%d", rev) || string(second.Data) != "2" {
		t.Errorf("the second event is %+v", second)
	}
	if again, err := r.Get(r.ctx, second.Ref()); err != nil || again.ID != second.ID || string(again.Data) != "2" {
		t.Errorf("read again it is %+v, %v", again, err)
	}
	if _, err := r.Get(r.ctx, first.Ref()); !errors.Is(err, ErrGone) {
		t.Errorf("the first was read again: %v; want %v", err, ErrGone)
	}
}

func TestDeletedUnreadEventIsAGap(t *testing.T) {
	r := newRig(t, Options{}).run()
	sub := r.Subscribe([]string{"orders"}, events.Position{})
	defer sub.Close()
	r.publish("orders/1", "1")
	r.next(sub, 1)
	first := r.publish("orders/2", "1")
	last := r.publish("orders/3", "1")
	if _, err := r.Get(r.ctx, events.Event{Topic: "orders", ID: "3", At: events.Position{Rev: last}}.Ref()); err != nil {
		t.Fatal(err)
	}
	r.del("orders/", clientv3.WithPrefix())
	rev := r.publish("orders/4", "1")
	if _, err := r.Get(r.ctx, events.Event{Topic: "orders", ID: "4", At: events.Position{Rev: rev}}.Ref()); err != nil {
		t.Fatal(err)
	}
	var gap *GapError
	if es, err := sub.Next(r.ctx, 9); !errors.As(err, &gap) || gap.From.Rev != first || gap.To.Rev != last {
		t.Fatalf("got %v, %v; want a gap from %d to %d", names(es), err, first, last)
	}
	r.expectNames(r.next(sub, 1), "orders/4")
}

// After a compaction the keys are listed again. Events published meanwhile arrive in order, and deleted ones are a gap.
func TestACompactionLosesNothing(t *testing.T) {
	const n = 10_000
	r := newRig(t, Options{Memory: 1000})
	follow := func(ctx context.Context) {
		batches := make(chan cluster.Batch)
		go func() {
			defer close(batches)
			_ = r.store.FollowRange(ctx, lease.Range{Below: Root, KeysOnly: true}, batches)
		}()
		for b := range batches {
			r.applyBatch(b)
		}
	}
	end := r.runInBackground(follow)
	sub := r.Subscribe([]string{"orders"}, events.Position{})
	defer sub.Close()
	r.publish("orders/z", "1")
	r.next(sub, 1)
	dead := r.publish("orders/a", "1")
	if _, err := r.Get(r.ctx, events.Event{Topic: "orders", ID: "a", At: events.Position{Rev: dead}}.Ref()); err != nil {
		t.Fatal(err)
	}
	end()
	r.del("orders/a")
	r.publishMany("orders", n, `{"data":1}`)
	now := r.publish("orders/0", "1")
	if _, err := r.client.Compact(r.ctx, now); err != nil {
		t.Fatal(err)
	}
	r.runInBackground(follow)
	if err := r.awaitRevision(r.ctx, now); err != nil {
		t.Fatal(err)
	}
	var gap *GapError
	if _, err := sub.Next(r.ctx, 1); !errors.As(err, &gap) || gap.From.Rev != dead {
		t.Fatalf("got %v; want a gap at %d", err, dead)
	}
	got := r.next(sub, n+1)
	if got[0].At.Name != "orders/e000000" || got[n].At.Name != "orders/0" || !slices.IsSortedFunc(got, func(a, b events.Event) int { return a.At.Compare(b.At) }) {
		t.Errorf("%d events from %s to %s, not all in order", len(got), got[0].At, got[n].At)
	}
}

func TestValuesInMemoryAreBounded(t *testing.T) {
	const n, size, most = 2000, 1000, 100_000
	r := newRig(t, Options{Memory: most}).run()
	sub := r.Subscribe([]string{"*"}, events.Position{})
	defer sub.Close()
	value := string(bytes.Repeat([]byte("x"), size))
	r.publishMany("orders", n, value)
	got := r.next(sub, n)
	r.mu.Lock()
	held, kept := r.cachedBytes, r.numCached
	r.mu.Unlock()
	if held > most || kept != int(held/size) {
		t.Errorf("%d bytes in %d values are in memory; %d is the most", held, kept, most)
	}
	if !slices.ContainsFunc(got, func(e events.Event) bool { return string(e.Data) == value }) || string(got[0].Data) != value {
		t.Error("an event came without its data")
	}
}

func TestTheBacklogIsCounted(t *testing.T) {
	r := newRig(t, Options{}).run()
	if r.Exceeds("a", events.Position{}, 0) {
		t.Error("an empty log has events")
	}
	first := r.publish("a/1", "1", "b/1", "1")
	r.publish("a/2", "1", "a/3", "1")
	sub, g := r.Subscribe([]string{"*"}, events.Position{}), r.Subscribe([]string{"a"}, events.Position{})
	defer g.Close()
	r.next(sub, 3)
	r.next(g, 1)
	if n := r.Unread(); n != 1+2 {
		t.Errorf("%d are unread; want 3", n)
	}
	sub.Own("webhook/f")
	if all := r.Backlogs(); len(all) != 1 || all["webhook/f"] != 1 {
		t.Errorf("the backlogs are %v; want 1 of webhook/f, and none of who has no name", all)
	}
	if after := (events.Position{Rev: first, Name: "a/1"}); !r.Exceeds("a", after, 1) || r.Exceeds("a", after, 2) {
		t.Errorf("after %v there are not 2", after)
	}
	r.del("a/2")
	rev := r.publish("a/4", "1")
	sub.Close()
	if err := r.awaitRevision(r.ctx, rev); err != nil {
		t.Fatal(err)
	}
	if !r.Exceeds("a", events.Position{}, 2) || r.Exceeds("a", events.Position{}, 3) {
		t.Error("after one was deleted there are not 3")
	}
}

// BenchmarkLog loads b.N existing events, for example with -benchtime 100000x. It measures the time to index and to
// read an event, and the memory for each.
func BenchmarkLog(b *testing.B) {
	r := newRig(b, Options{})
	r.publishMany("orders", b.N, `{"data":1}`)
	used := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	before := used()
	b.ResetTimer()
	r.run()
	sub := r.Subscribe([]string{"orders"}, events.Position{})
	defer sub.Close()
	r.next(sub, 1)
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N), "ns-listed/op")
	b.StopTimer()
	b.ReportMetric(float64(used()-before)/float64(b.N), "B-kept/op")
	b.StartTimer()
	for read := 1; read < b.N; {
		es, err := sub.Next(r.ctx, 100)
		if err != nil {
			b.Fatal(err)
		}
		read += len(es)
	}
}

// A Subscription with a glob keeps no topic whose events are gone. It still reports their loss, and finds later events.
func TestGlobSubscriptionForgetsEmptyTopics(t *testing.T) {
	r := newRig(t, Options{}).run()
	sub := r.Subscribe([]string{"named", "c*"}, events.Position{})
	defer sub.Close()
	r.publish("c1/1", "1", "c2/1", "1", "c3/1", "1", "named/1", "1")
	r.next(sub, 4)
	unread := r.publish("c2/2", "1")
	r.del("", clientv3.WithPrefix())
	if err := r.Inventory().CatchUp(r.ctx); err != nil {
		t.Fatal(err)
	}
	r.mu.Lock()
	if len(r.topics)+len(sub.topics) > 0 {
		t.Errorf("want no topics, got %d in the log and %d in the feed", len(r.topics), len(sub.topics))
	}
	r.mu.Unlock()
	r.publish("c1/2", "1", "named/2", "1")
	var gap *GapError
	if _, err := sub.Next(r.ctx, 1); !errors.As(err, &gap) || gap.From.Rev != unread {
		t.Fatalf("got %v; want a gap at %d", err, unread)
	}
	r.expectNames(r.next(sub, 2), "c1/2", "named/2")
}

// The inventory counts listed, watched, overwritten and deleted events exactly.
func TestInventoryCountsEachEvent(t *testing.T) {
	const n = 2*eventsPerLock + 1
	r := newRig(t, Options{Memory: 1}).run()
	r.publishMany("a", n, "12345")
	index := r.Inventory()
	expect := func(want totals) {
		t.Helper()
		err := index.CatchUp(r.ctx)
		var got totals
		if got.events, got.bytes, got.unmeasured = index.CountTotal(); got != want || err != nil {
			t.Errorf("want %+v, got %+v, %v", want, got, err)
		}
	}
	expect(totals{n, 0, n})
	r.publish("a/e000000", "1")
	r.del("a/e000001")
	expect(totals{n - 1, 1 + Overhead, n - 2})
	if err := index.Measure(r.ctx); err != nil {
		t.Fatal(err)
	}
	expect(totals{n - 1, 1 + 5*(n-2) + (n-1)*Overhead, 0})
	if got := slices.Collect(index.ListEvents("a")); len(got) != n-1 || got[0].Name != "a/e000002" {
		t.Errorf("want %d events from a/e000002, got %d", n-1, len(got))
	}
}

// The shipped sidecar has nine tenths of 256 MiB. The log is at its budget, and trim has been replacing its events.
func TestAFullIndexFitsTheSidecar(t *testing.T) {
	const most = (256 << 20) / 10 * 9 / 2
	measureHeap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	path := func(rev int64) string { return fmt.Sprintf("%sorders/evt_%026d", Root, rev) }
	before, l := measureHeap(), Open(nil, Options{})
	for rev := int64(1); rev < 2*MaxIndexed; rev++ {
		records := []cluster.Record{{Path: path(rev), Rev: rev, Created: rev}, {Path: path(rev - MaxIndexed), Rev: rev, Deleted: true}}
		l.applyBatch(cluster.Batch{Rev: rev, Records: records})
		if rev%(MaxIndexed/8) != MaxIndexed/8-1 || rev < MaxIndexed {
			continue
		}
		if size := measureHeap() - before; size > most {
			t.Fatalf("want an index of at most %d MiB, got %d MiB after %d events", most>>20, size>>20, rev)
		}
	}
	runtime.KeepAlive(l)
}
