package trim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/statetest"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
)

// expectTrimmed checks the number of deleted events for each reason.
func (r *rig) expectTrimmed(want map[string]int) {
	r.t.Helper()
	if !maps.Equal(r.trimmed(), want) {
		r.t.Errorf("deleted %v; want %v\n%s", r.trimmed(), want, r.log)
	}
}

func TestPassedEventsAreDeletedAfterRetention(t *testing.T) {
	r := newRig(t)
	r.put("resources/webhook/fast", `{"url":"https://a.example","topics":["orders"]}`, "resources/webhook/slow", `{"url":"https://a.example","topics":["o*"]}`)
	first := r.publish("orders", 1, 1)
	last := r.publish("orders", 2, 1)
	r.publish("unread", 1, 1)
	r.putCursor("fast", last, "", "orders")
	r.putCursor("slow", first, "", "o*")
	h := r.hold(shortSpec)
	r.advance(0, h)
	r.advance(59*time.Minute, h)
	r.publish("orders", 3, 1)
	if _, err := h.runPass(r.ctx); err != nil {
		t.Fatal(err)
	}
	r.expectEvents("orders/e000001", "orders/e000002", "orders/e000003", "unread/e000001")
	r.advance(time.Minute, h)
	r.expectEvents("orders/e000002", "orders/e000003")
	r.putCursor("slow", last, "", "o*")
	r.advance(time.Minute, h)
	r.expectEvents("orders/e000003")
	r.expectTrimmed(map[string]int{metrics.TrimPassed: 3})
	if h.lossErr != nil {
		t.Errorf("reported a loss: %v", h.lossErr)
	}
}

// The round after a loss finds the log within its budget, and has nothing to choose.
func TestLosingEndsWithTheNextRound(t *testing.T) {
	r := newRig(t)
	r.put("resources/webhook/w", `{"url":"https://a.example","topics":["a"],"start":"oldest"}`)
	r.publish("a", 1, 2)
	h := r.hold(`{"max_events":1}`)
	if r.advance(0, h); h.lossErr == nil {
		t.Fatal("want a loss in the first round, got none")
	}
	if r.advance(time.Minute, h); h.lossErr != nil {
		t.Errorf("want no loss in a round that deletes nothing, got: %v", h.lossErr)
	}
}

func TestUnreadEventsAreKept(t *testing.T) {
	for name, c := range map[string]struct {
		spec, cursor string // REV is the revision of the first event
		want         []string
	}{
		"just put, from the oldest":      {`{"url":"https://a.example","topics":["a"],"start":"oldest"}`, "", []string{"a/e1", "a/e2"}},
		"just put, from now":             {`{"url":"https://a.example","topics":["a"]}`, "", []string{"a/e2"}},
		"just put, with an error":        {`{"topics":["a"],"start":"oldest"}`, "", []string{"a/e1", "a/e2"}},
		"unreadable":                     {`{"topics":`, "", []string{"a/e2", "b/e2"}},
		"unreadable, held before":        {`{"topics":`, `{"topics":["b"],"at":{"rev":"REV","name":"b/e1"}}`, []string{"a/e2", "b/e2"}},
		"paused":                         {`{"url":"https://a.example","topics":["a"],"paused":true}`, `{"topics":["a"],"at":{"rev":"REV","name":"b/e1"}}`, []string{"a/e2"}},
		"disabled":                       {`{"url":"https://a.example","topics":["a"]}`, `{"topics":["a"],"at":{"rev":"REV","name":"b/e1"},"disabled":{}}`, []string{"a/e2"}},
		"of other topics now":            {`{"url":"https://a.example","topics":["a"]}`, `{"topics":["b"],"at":{"rev":"REV","name":"b/e1"}}`, []string{"a/e2"}},
		"with an error now":              {`{"topics":["a"]}`, `{"topics":["b"],"at":{"rev":"REV","name":"b/e1"}}`, []string{"a/e2", "b/e2"}},
		"removed":                        {"", `{"topics":["b"],"at":{"rev":"REV","name":"b/e1"}}`, []string{"b/e2"}},
		"with a malformed cursor":        {`{"url":"https://a.example","topics":["a"]}`, `{"at":`, []string{"a/e1", "a/e2"}},
		"of another log than this":       {`{"url":"https://a.example","topics":["a"],"source":{"type":"jetstream"}}`, `{"topics":["a"],"at":{"rev":"REV"}}`, nil},
		"in the middle of a transaction": {`{"url":"https://a.example","topics":["a","b"]}`, `{"topics":["a","b"],"at":{"rev":"REV","name":"a/e1"}}`, []string{"a/e2", "b/e1", "b/e2"}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			rev := r.put("topics/a/e1", "1", "topics/b/e1", "1")
			if c.spec != "" {
				r.put("resources/webhook/w", c.spec)
			}
			if c.cursor != "" {
				r.put("state/webhook/w/cursor", strings.ReplaceAll(c.cursor, "REV", fmt.Sprint(rev)))
			}
			r.put("topics/a/e2", "1", "topics/b/e2", "1")
			h := r.hold(shortSpec)
			r.advance(0, h)
			r.advance(2*time.Hour, h)
			r.expectEvents(c.want...)
		})
	}
}

func TestLedgerEventsAreKeptUntilMaxRetention(t *testing.T) {
	r := newRig(t)
	r.put("resources/webhook/w", `{"url":"https://a.example","topics":["a"]}`)
	rev := r.put("topics/a/flies", "1", "topics/a/waits", "1", "topics/a/doubted", "1", "topics/a/dead", "1", "topics/a/done", "1")
	ref := func(id string) string { return fmt.Sprintf("%016x~a~%s", rev, id) }
	r.putCursor("w", rev, `,"flight":[{"event":"`+ref("flies")+`","attempt":1}]`, "a")
	for dir, id := range map[string]string{"waiting": "waits", "doubt": "doubted", "dead": "dead"} {
		r.put("state/webhook/w/"+dir+"/"+ref(id), `{"attempt":1}`)
	}
	h := r.hold(shortSpec)
	r.advance(0, h)
	r.advance(9*time.Hour, h)
	r.expectEvents("a/dead", "a/doubted", "a/flies", "a/waits")
	r.expectTrimmed(map[string]int{metrics.TrimPassed: 1})
	r.advance(time.Hour, h)
	r.expectEvents()
	r.expectTrimmed(map[string]int{metrics.TrimPassed: 1, metrics.TrimMaxRetention: 4})
	if h.lossErr == nil {
		t.Error("the loss is not reported")
	}
}

func TestMaxEventsDeletesPassedThenOldestEvents(t *testing.T) {
	r := newRig(t)
	r.put("resources/webhook/w", `{"url":"https://a.example","topics":["wanted"],"start":"oldest"}`)
	r.publish("wanted", 1, 3)
	r.publish("spare", 1, 3)
	r.publish("wanted", 4, 1)
	h := r.hold(shortSpec)
	r.advance(0, h)
	r.advance(recentAge, h)
	h = r.hold(`{"retention":"1h","max_retention":"10h","max_events":5}`)
	r.advance(0, h)
	r.expectEvents("spare/e000003", "wanted/e000001", "wanted/e000002", "wanted/e000003", "wanted/e000004")
	r.expectTrimmed(map[string]int{metrics.TrimPassed: 2})
	h = r.hold(`{"retention":"1h","max_retention":"10h","max_events":2}`)
	r.advance(0, h)
	r.expectEvents("wanted/e000003", "wanted/e000004")
	r.expectTrimmed(map[string]int{metrics.TrimPassed: 3, metrics.TrimMaxEvents: 2})
}

// An event that was overwritten after the scan is a different event, and is not deleted.
func TestEventOverwrittenAfterTheScanIsKept(t *testing.T) {
	r := newRig(t)
	h := r.hold(shortSpec)
	rev := r.publish("a", 1, 2)
	r.put("topics/a/e000001", "again")
	doomed := deletionList{metrics.TrimPassed, []candidate{{path: "topics/a/e000001"}, {path: "topics/a/e000002"}}}
	for i := range doomed.events {
		doomed.events[i].at.Rev = rev
	}
	if err := h.deleteEvents(r.ctx, doomed); err != nil {
		t.Fatal(err)
	}
	r.expectEvents("a/e000001")
	r.expectTrimmed(map[string]int{metrics.TrimPassed: 1})
}

func TestAHolderThatWasReplacedDeletesNothing(t *testing.T) {
	r := newRig(t)
	h := r.hold(shortSpec)
	r.publish("a", 1, 1)
	r.advance(0, h)
	r.put(cluster.ClaimPath(Key), "{}")
	r.now = r.now.Add(2 * time.Hour)
	h.advanceAge()
	if _, err := h.runPass(r.ctx); !errors.Is(err, state.ErrFenced) {
		t.Errorf("a holder that was replaced: %v; want %v", err, state.ErrFenced)
	}
	r.expectEvents("a/e000001")
}

// The reservation of an id is deleted with its event. That of another event stays.
func TestIDsAreFreeWhenTheirEventsAreGone(t *testing.T) {
	r := newRig(t)
	r.put("topics/a/o-1", "1", "taken/o-1", "a")
	r.put("topics/a/o-2", "1")
	r.put("taken/o-2", "b")
	h := r.hold(shortSpec)
	r.advance(0, h)
	r.advance(2*time.Hour, h)
	r.expectEvents()
	if got := r.listKeys("taken/"); !slices.Equal(got, []string{"o-2"}) {
		t.Errorf("the ids %q are taken", got)
	}
}

// Beyond max_events, the backlog of an inactive webhook is deleted first. Events that others still have to send stay,
// however old they are.
func TestInactiveWebhookBacklogIsDeletedFirst(t *testing.T) {
	r := newRig(t)
	r.publish("shared", 0, 3)
	r.publish("own", 0, 2)
	r.publish("down", 0, 20)
	last := r.publish("shared", 3, 10)
	r.put("resources/webhook/down", `{"url":"https://a.example","topics":["down","shared"],"start":"oldest"}`,
		"resources/webhook/slow", `{"url":"https://a.example","topics":["own"],"start":"oldest"}`,
		"resources/webhook/well", `{"url":"https://a.example","topics":["shared"],"start":"oldest"}`)
	r.putCursor("down", 1, `,"failing_since":"2026-01-01T00:00:00Z"`, "down", "shared")
	r.putCursor("well", last, "", "shared")
	h := r.hold(`{"max_events":3}`)
	r.advance(0, h)
	r.expectEvents("own/e000000", "own/e000001", "shared/e000012")
	r.expectTrimmed(map[string]int{metrics.TrimMaxEvents: 32})
}

// BenchmarkPass scans a million events, deletes as many as one pass does, and reports the peak memory beside the
// index.
func BenchmarkPass(b *testing.B) {
	const n = 1_000_000
	ctx := b.Context()
	store, err := lease.Open(lease.Config{Endpoints: etcdtest.Processes(b, 1).Endpoints(), RequestTimeout: 30 * time.Second})
	if err != nil {
		b.Fatal(err)
	}
	defer store.Close()
	putEvents(b, store, n)
	claim, err := store.Commit(ctx, []cluster.Op{{Path: cluster.ClaimPath(Key)}})
	if err != nil {
		b.Fatal(err)
	}
	s := defaultSpec()
	h := &trimmer{Runner: New(&kindenv.Env{Etcd: store, Topics: openLog(b, store)}), spec: &s, claim: cluster.Claim{Key: Key, Epoch: claim.Rev}, perPass: maxEventsPerPass}
	if err := h.newPass().updateIndex(ctx); err != nil {
		b.Fatal(err)
	}
	runtime.GC()
	before, peak := heapAlloc(), uint64(0)
	watching, stop := context.WithCancel(ctx)
	var watch sync.WaitGroup
	watch.Go(func() {
		tick := time.NewTicker(5 * time.Millisecond)
		defer tick.Stop()
		for watching.Err() == nil {
			peak = max(peak, heapAlloc())
			<-tick.C
		}
	})
	for b.Loop() {
		if _, err := h.runPass(ctx); err != nil {
			b.Fatal(err)
		}
	}
	stop()
	watch.Wait()
	b.ReportMetric(float64(peak-before)/(1<<20), "MiB-peak")
}

// putEvents puts n events of one topic.
func putEvents(b *testing.B, store *lease.Store, n int) {
	b.Helper()
	ops := make([]cluster.Op, cluster.MaxCommit)
	for from := 0; from < n; from += len(ops) {
		for i := range ops {
			ops[i] = cluster.Op{Path: fmt.Sprintf("topics/orders/e%07d", from+i), Value: []byte(`{"data":1}`)}
		}
		if _, err := store.Commit(b.Context(), ops); err != nil {
			b.Fatal(err)
		}
	}
}

func heapAlloc() uint64 {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}

func TestADeletionWhoseResponseWasLostIsReported(t *testing.T) {
	r := newRig(t)
	var loses atomic.Bool
	loseResponse := func(ctx context.Context, method string, request, reply any, c *grpc.ClientConn, call grpc.UnaryInvoker, options ...grpc.CallOption) error {
		err := call(ctx, method, request, reply, c, options...)
		if strings.Contains(fmt.Sprint(request), "request_delete_range") && loses.Swap(false) {
			return errors.New("no response")
		}
		return err
	}
	r.runner.env.Etcd, _ = statetest.Open(t, lease.Config{
		Endpoints: r.e.Endpoints(), RequestTimeout: 30 * time.Second, DialOptions: []grpc.DialOption{grpc.WithUnaryInterceptor(loseResponse)},
	})
	r.put("resources/webhook/w", `{"url":"https://a.example","topics":["wanted"],"start":"oldest"}`)
	r.publish("wanted", 1, 3)
	loses.Store(true)
	r.advance(0, r.hold(`{"retention":"1h","max_retention":"10h","max_events":1}`))
	r.expectEvents("wanted/e000003")
	r.expectTrimmed(map[string]int{metrics.TrimMaxEvents: 2})
	if loses.Load() {
		t.Error("no response was lost; want that of the deletion")
	}
}
