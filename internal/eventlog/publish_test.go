package eventlog

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/cloudevent"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/lease"
)

func testContext(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), long.Timeout())
	t.Cleanup(cancel)
	return ctx
}

func openStore(t testing.TB, endpoints []string, configure ...func(*lease.Config)) *lease.Store {
	t.Helper()
	cfg := lease.Config{Endpoints: endpoints, RequestTimeout: 30 * time.Second}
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

// storedEvents returns the records of a topic, ordered by key.
func storedEvents(t testing.TB, s *lease.Store, topic string) []cluster.Record {
	t.Helper()
	var all []cluster.Record
	err := s.List(testContext(t), lease.Range{Below: Root + topic + "/"}, func(b cluster.Batch) error {
		all = append(all, b.Records...)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func TestBatchKeepsItsOrder(t *testing.T) {
	t.Parallel()
	s := openStore(t, etcdtest.Start(t).Endpoints())
	p := NewPublisher(s)
	var es []events.Event
	for i := range 300 {
		e := events.Event{Topic: "orders", Data: fmt.Append(nil, i)}
		if i%3 == 0 {
			e.ID = fmt.Sprintf("%03d-%d", 999-i, rand.IntN(10)) // in descending order
		}
		es = append(es, e)
	}
	last := events.Position{}
	for i, r := range p.Publish(testContext(t), es, false) {
		if r.Err != nil || r.Duplicate || r.At.Compare(last) <= 0 {
			t.Fatalf("event %d: %+v after %v", i, r, last)
		}
		last = r.At
	}
	if n := len(storedEvents(t, s, "orders")); n != len(es) {
		t.Errorf("%d events in etcd; want %d", n, len(es))
	}
}

// Generated IDs increase, so that many events fit in one request.
func TestEventsWithoutIDsShareARequest(t *testing.T) {
	t.Parallel()
	s := openStore(t, etcdtest.Start(t).Endpoints())
	revs := map[int64]bool{}
	for _, r := range NewPublisher(s).Publish(testContext(t), slices.Repeat([]events.Event{{Topic: "orders"}}, 2*cluster.MaxCommit), false) {
		revs[r.At.Rev] = true
	}
	if len(revs) != 2 {
		t.Errorf("%d events were published in %d transactions; want 2", 2*cluster.MaxCommit, len(revs))
	}
}

func TestAnEventIsPublishedOnce(t *testing.T) {
	t.Parallel()
	s := openStore(t, etcdtest.Start(t).Endpoints())
	at := time.Date(2026, 11, 24, 2, 0, 0, 0, time.UTC)
	e := events.Event{Topic: "orders", ID: "a", Type: "order.paid", Data: []byte(`{"n": 1,"time":"x"}`)}
	first := NewPublisher(s).Publish(testContext(t), []events.Event{e}, false)[0]
	if first.Err != nil || first.Duplicate {
		t.Fatalf("published: %+v", first)
	}
	other, timed := e, e
	other.Data, timed.Time = []byte(`{"n": 2}`), at
	for _, c := range []struct {
		e         events.Event
		duplicate bool
	}{{e, true}, {other, false}, {timed, false}} {
		r := NewPublisher(s).Publish(testContext(t), []events.Event{c.e}, false)[0]
		if r.Duplicate != c.duplicate || c.duplicate == errors.Is(r.Err, events.ErrConflict) || r.At != first.At {
			t.Errorf("%s at %v again: %+v; want a duplicate: %v", c.e.Data, c.e.Time, r, c.duplicate)
		}
	}
	twice := NewPublisher(s).Publish(testContext(t), []events.Event{{Topic: "t", ID: "x"}, {Topic: "t", ID: "x"}}, false)
	if twice[0].Duplicate || !twice[1].Duplicate || twice[1].Err != nil {
		t.Errorf("one event twice at once: %+v", twice)
	}
}

// An event whose write succeeded without a response is not reported as a duplicate.
func TestLostResponseIsNotReportedAsADuplicate(t *testing.T) {
	t.Parallel()
	s := openStore(t, etcdtest.Start(t).Endpoints())
	p, r := NewPublisher(s), events.Receipt{}
	d, err := newDraft(events.Event{Topic: "orders", ID: "a"}, &r, true)
	if err != nil {
		t.Fatal(err)
	}
	lostResponse, err := s.Commit(testContext(t), draftOps([]*draft{d}, 0))
	if err != nil {
		t.Fatal(err)
	}
	d.maybeWritten = true
	_ = p.commitDrafts(testContext(t), []*draft{d}, nil)
	if r.Err != nil || r.Duplicate || r.At != (events.Position{Rev: lostResponse.Rev, Name: "orders/a"}) {
		t.Errorf("published: %+v; want revision %d and no duplicate", r, lostResponse.Rev)
	}
}

func TestPublishingOutlivesAFrozenStore(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	e := etcdtest.Processes(t, 1)
	s := openStore(t, e.Endpoints(), func(c *lease.Config) { c.RequestTimeout = time.Second })
	p := NewPublisher(s)
	if r := p.Publish(testContext(t), []events.Event{{Topic: "orders", ID: "before"}}, false)[0]; r.Err != nil {
		t.Fatal(r.Err)
	}
	e.Members[0].Stop()
	short, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if r := p.Publish(short, []events.Event{{Topic: "orders", ID: "b"}}, false)[0]; r.Err == nil {
		t.Error("published to a frozen store")
	}
	published := make(chan events.Receipt, 1)
	go func() { published <- p.Publish(testContext(t), []events.Event{{Topic: "orders", ID: "a"}}, false)[0] }()
	select {
	case r := <-published:
		t.Errorf("published to a frozen store: %+v", r)
	case <-time.After(2500 * time.Millisecond):
	}
	e.Members[0].Cont()
	if r := <-published; r.Err != nil || r.Duplicate || r.At.Rev == 0 {
		t.Errorf("published: %+v", r)
	}
	if r := p.Publish(testContext(t), []events.Event{{Topic: "orders", ID: "b"}}, false)[0]; r.Err != nil {
		t.Errorf("said again after an unknown outcome: %+v", r)
	}
	if n := len(storedEvents(t, s, "orders")); n != 3 {
		t.Errorf("%d events in etcd; want 3", n)
	}
}

func TestEventRefusedByEtcdFailsAlone(t *testing.T) {
	t.Parallel()
	s := openStore(t, etcdtest.Start(t, fmt.Sprint("--max-request-bytes=", 100<<10)).Endpoints())
	big := events.Event{Topic: "orders", Data: []byte(`"` + strings.Repeat("x", 200<<10) + `"`)}
	for i, r := range NewPublisher(s).Publish(testContext(t), []events.Event{{Topic: "orders"}, big, {Topic: "orders"}}, false) {
		if refused := errors.Is(r.Err, cluster.ErrRefused); refused != (i == 1) || !refused && r.Err != nil {
			t.Errorf("event %d: %v", i, r.Err)
		}
	}
}

func TestInvalidEventFailsAlone(t *testing.T) {
	t.Parallel()
	s := openStore(t, etcdtest.Start(t).Endpoints(), func(c *lease.Config) { c.RequestTimeout = 30 * time.Second })
	for i, r := range NewPublisher(s).Publish(testContext(t), []events.Event{
		{Topic: "orders"},
		{Topic: "a/b"},
		{Topic: ""},
		{Topic: "orders", ID: "a.b"},
		{Topic: "orders", Data: make([]byte, 2<<20), ContentType: "application/octet-stream"},
		{Topic: "orders", Data: []byte(`"` + strings.Repeat("x", MaxBytes-300) + `"`)},
		{Topic: "orders", Extensions: map[string]string{"Type": "x"}},
		{Topic: "orders", Extensions: map[string]string{"type": "x"}},
		{Topic: "orders", Subject: "\xff"},
		{Topic: "orders", Time: time.Date(12026, 1, 1, 0, 0, 0, 0, time.UTC)},
		{Topic: "orders"},
	}, false) {
		var want error
		switch i {
		case 1, 2, 3, 6, 7, 9:
			want = events.ErrInvalid
		case 4:
			want = events.ErrTooLarge
		}
		if !errors.Is(r.Err, want) {
			t.Errorf("event %d: %v; want %v", i, r.Err, want)
		}
	}
	if n := len(storedEvents(t, s, "orders")); n != 4 {
		t.Errorf("%d events in etcd; want 4", n)
	}
}

func TestFullStoreIsReported(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t, fmt.Sprint("--quota-backend-bytes=", 2<<20))
	p := NewPublisher(openStore(t, e.Endpoints()))
	for range 100 { // etcd checks its size only periodically
		r := p.Publish(testContext(t), []events.Event{{Topic: "orders", Data: []byte(`"` + strings.Repeat("x", 500_000) + `"`)}}, false)[0]
		if r.Err == nil {
			continue
		}
		if !errors.Is(r.Err, cluster.ErrRefused) || !strings.Contains(r.Err.Error(), "alarm disarm") {
			t.Errorf("a full store: %v; want a remedy", r.Err)
		}
		return
	}
	t.Error("50 MB were published to a store of 2 MiB")
}

// Once a full etcd has refused an event, the later ones of the call fail too, even if there is space again by then.
func TestEndOfAnAlarmKeepsTheOrder(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	s := openStore(t, e.Endpoints(), func(c *lease.Config) {
		c.Observe = func(op string, _ time.Duration, err error) {
			if op == "commit" && err != nil {
				e.SetAlarm(t, pb.AlarmRequest_DEACTIVATE, pb.AlarmType_NOSPACE)
			}
		}
	})
	p := NewPublisher(s)
	if err := p.Publish(testContext(t), []events.Event{{Topic: "other"}}, false)[0].Err; err != nil { // obtains a lease
		t.Fatal(err)
	}
	e.SetAlarm(t, pb.AlarmRequest_ACTIVATE, pb.AlarmType_NOSPACE)
	for i, r := range p.Publish(testContext(t), []events.Event{{Topic: "orders", ID: "b"}, {Topic: "orders", ID: "a"}}, false) { // two requests
		if !errors.Is(r.Err, lease.ErrAlarm) {
			t.Errorf("event %d: got %+v, want the alarm", i, r)
		}
	}
}

// eventWithID returns an event with a publisher's id.
func eventWithID(topic, source, id string, data int) events.Event {
	e := events.Event{Topic: topic, Source: source, Data: fmt.Append(nil, data)}
	e.SetID(id)
	return e
}

// An order and its invoice, or the orders of two shops, are different events with the same id. Each is published under
// a unique ID, and is a duplicate when it is published again.
func TestNoTwoEventsHaveOneID(t *testing.T) {
	t.Parallel()
	s := openStore(t, etcdtest.Start(t).Endpoints())
	all := []events.Event{
		eventWithID("orders", "", "1", 1), eventWithID("billing", "", "1", 2), eventWithID("orders", "/eu", "1", 3), eventWithID("orders", "/us", "1", 4),
		eventWithID("billing", "/eu", "1", 5), eventWithID("orders", "", "a/b", 6), eventWithID("billing", "", "a/b", 7),
	}
	ids := map[string]bool{}
	var first []events.Receipt
	for _, e := range all {
		r := NewPublisher(s).Publish(testContext(t), []events.Event{e}, false)[0]
		if r.Err != nil || r.Duplicate || ids[r.ID] || !cloudevent.ValidID(r.ID) {
			t.Fatalf("event %s: %+v", e.Data, r)
		}
		ids[r.ID] = true
		first = append(first, r)
	}
	if first[0].ID != "1" || !strings.HasPrefix(first[1].ID, "1-") {
		t.Errorf("the first is called %s and the second %s", first[0].ID, first[1].ID)
	}
	for i, r := range NewPublisher(s).Publish(testContext(t), all, false) {
		if !r.Duplicate || r.ID != first[i].ID || r.At != first[i].At {
			t.Errorf("event %s again: %+v; want a duplicate of %+v", all[i].Data, r, first[i])
		}
	}
	for _, topic := range []string{"orders", "billing"} {
		for _, r := range storedEvents(t, s, topic) {
			if e := FromRecord(r); e.OwnID != "1" && e.OwnID != "a/b" || e.Published.IsZero() {
				t.Errorf("%s has lost its publisher's id: %+v", r.Path, e)
			}
		}
	}
	if r := NewPublisher(s).Publish(testContext(t), []events.Event{eventWithID("billing", "", "1", 9)}, false)[0]; !errors.Is(r.Err, events.ErrConflict) || r.Found.ID != first[1].ID {
		t.Errorf("another event of the same id, topic and source: %+v", r)
	}
}

// Events published together stay in order, even if one's id belongs to another event.
func TestOrderSurvivesAnIDConflict(t *testing.T) {
	t.Parallel()
	s := openStore(t, etcdtest.Start(t).Endpoints())
	NewPublisher(s).Publish(testContext(t), []events.Event{eventWithID("billing", "", "1", 0), eventWithID("billing", "", "3", 0)}, false)
	var es []events.Event
	for i := range 200 {
		es = append(es, eventWithID("orders", "", fmt.Sprint(i), i))
	}
	receipts := NewPublisher(s).Publish(testContext(t), es, false)
	if !slices.IsSortedFunc(receipts, func(a, b events.Receipt) int { return a.At.Compare(b.At) }) {
		t.Errorf("%+v is not in order", receipts)
	}
}

// An event that another publisher stores between the precheck and the write is a duplicate, and the rest of the request
// is published.
func TestDuplicateAfterThePrecheck(t *testing.T) {
	t.Parallel()
	const duplicate = 7
	p := NewPublisher(openStore(t, etcdtest.Start(t).Endpoints()))
	receipts := make([]events.Receipt, 20)
	var group []*draft
	for i := range receipts {
		e := eventWithID("orders", "", fmt.Sprint(i), i)
		d, err := newDraft(e, &receipts[i], true)
		if err != nil {
			t.Fatal(err)
		}
		group = append(group, d)
		if i == duplicate {
			p.Publish(testContext(t), []events.Event{e}, false)
		}
	}
	_ = p.commitDrafts(testContext(t), group, nil)
	for i, r := range receipts {
		if r.Err != nil || r.ID != fmt.Sprint(i) || r.Duplicate != (i == duplicate) {
			t.Errorf("event %d: %+v; want its own id, and only event %d as a duplicate", i, r, duplicate)
		}
	}
}

// The id of an event that was deleted by hand can be used again in its topic, but not in another.
func TestADeletedEventKeepsItsID(t *testing.T) {
	t.Parallel()
	s := openStore(t, etcdtest.Start(t).Endpoints())
	p := NewPublisher(s)
	p.Publish(testContext(t), []events.Event{eventWithID("orders", "", "1", 1)}, false)
	if _, err := s.Commit(testContext(t), []cluster.Op{{Path: Root + "orders/1", Delete: true}}); err != nil {
		t.Fatal(err)
	}
	if r := p.Publish(testContext(t), []events.Event{eventWithID("billing", "", "1", 1)}, false)[0]; r.Err != nil || r.ID == "1" {
		t.Errorf("to another topic: %+v", r)
	}
	if r := p.Publish(testContext(t), []events.Event{eventWithID("orders", "", "1", 1)}, false)[0]; r.Err != nil || r.Duplicate || r.ID != "1" {
		t.Errorf("to its own topic: %+v", r)
	}
}

// Also while no node runs, an id is unique across topics, and an event keeps its publisher's id, the types of its
// extensions and its publishing time.
func TestEventsAreWholeWithoutANode(t *testing.T) {
	t.Parallel()
	r := newRig(t, Options{})
	order, invoice := eventWithID("orders", "", "a b", 1), eventWithID("invoices", "", "a b", 1)
	order.Extensions, order.Bare = map[string]string{"n": "7"}, map[string]bool{"n": true}
	first := NewPublisher(r.store).Publish(r.ctx, []events.Event{order}, false)[0]
	second := NewPublisher(r.store).Publish(r.ctx, []events.Event{invoice}, false)[0]
	if first.Err != nil || second.Err != nil || first.ID == second.ID {
		t.Fatalf("got %+v and %+v, want two events with different IDs", first, second)
	}
	got := string(storedEvents(t, r.store, "orders")[0].Value)
	if !strings.Contains(got, `"id":"a b"`) || !strings.Contains(got, `"n":7`) || !strings.Contains(got, memberDRM) {
		t.Errorf("the event is stored as %s, want its id, a number and %s", got, memberDRM)
	}
}

// BenchmarkPublish compares 64 publishers, with one event of 1 KiB or a hundred in each call, with 64 clients that do
// plain puts. Compare results only within one run.
func BenchmarkPublish(b *testing.B) {
	data := append(append([]byte{'"'}, make([]byte, 1<<10)...), '"')
	for i := range data[1 : len(data)-1] {
		data[i+1] = 'x'
	}
	e := etcdtest.Processes(b, 1)
	client := etcdtest.Client(b, e.Endpoints())
	p := NewPublisher(openStore(b, e.Endpoints()))
	b.Run("puts", func(b *testing.B) {
		runConcurrently(b, 1, func() error {
			_, err := client.Put(b.Context(), "/raw/"+newID(), string(data))
			return err
		})
	})
	for name, n := range map[string]int{"single": 1, "hundreds": 100} {
		b.Run(name, func(b *testing.B) {
			runConcurrently(b, n, func() error {
				es := make([]events.Event, n)
				for i := range es {
					es[i] = events.Event{Topic: "orders", Data: data}
				}
				return p.Publish(b.Context(), es, false)[0].Err
			})
		})
	}
}

// runConcurrently calls do b.N/n times on 64 goroutines, and reports the rate of events.
func runConcurrently(b *testing.B, n int, do func() error) {
	var turn atomic.Int64
	var running sync.WaitGroup
	for range 64 {
		running.Go(func() {
			for turn.Add(int64(n)) <= int64(b.N+n-1) {
				if err := do(); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	running.Wait()
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "events/s")
}

// onceSilentStore gives no response to its first commit.
type onceSilentStore struct {
	publisherStore
	called atomic.Bool
}

func (s *onceSilentStore) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	if !s.called.Swap(true) {
		return cluster.Answer{}, errors.New("no response")
	}
	return s.publisherStore.Commit(ctx, ops)
}

// An event that is refused after an unknown outcome fails alone, and not as refused: it may have been written.
func TestRefusedRetryFailsAlone(t *testing.T) {
	t.Parallel()
	p := NewPublisher(openStore(t, etcdtest.Start(t, fmt.Sprint("--max-request-bytes=", 100<<10)).Endpoints()))
	p.store = &onceSilentStore{publisherStore: p.store}
	got := p.Publish(testContext(t), []events.Event{{Topic: "a", Data: make([]byte, 500<<10)}, {Topic: "b", Data: []byte("1")}}, false)
	if err := got[0].Err; errors.Is(err, cluster.ErrRefused) || !strings.Contains(fmt.Sprint(err), "max-request-bytes") {
		t.Errorf("want an unknown outcome with etcd's reason, got %v", err)
	}
	if got[1].Err != nil {
		t.Errorf("want the small event published, got %v", got[1].Err)
	}
}

func TestAnotherTraceContextIsADuplicate(t *testing.T) {
	t.Parallel()
	p := NewPublisher(openStore(t, etcdtest.Start(t).Endpoints()))
	for name, want := range map[string]bool{"traceparent": true, "tracestate": true, "baggage": true, "tenant": false} {
		for i, header := range []map[string][]string{{"Ce-" + name: {"a"}}, {"Ce-" + name: {"b"}}, nil} {
			e, _ := ReadHeaders(header, []byte("1"))
			e.Topic, e.ID = "orders", name
			r := p.Publish(testContext(t), []events.Event{e}, false)[0]
			if i > 0 && (r.Duplicate != want || errors.Is(r.Err, events.ErrConflict) == want) {
				t.Errorf("%s, again with %v: duplicate: %v, %v; want %v", name, header, r.Duplicate, r.Err, want)
			}
		}
	}
}
