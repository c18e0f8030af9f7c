package eventlog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/testing/clocked"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/lease"
)

// newTrimmedPublisher returns a Publisher that assumes that trim runs. It calls observe after each request to etcd.
func newTrimmedPublisher(t *testing.T, observe func(op string)) *Publisher {
	p := NewPublisher(openStore(t, etcdtest.Start(t).Endpoints(), func(c *lease.Config) {
		c.Observe = func(op string, _ time.Duration, _ error) { observe(op) }
	}))
	for _, a := range []*recentAnswer{&p.trimmed, &p.mayReadIDs} {
		a.value, a.askedAt = true, time.Now().Add(time.Hour)
	}
	return p
}

// descendingEvents returns n events whose ids begin with prefix, and each of which needs another transaction.
func descendingEvents(topic, prefix string, n int) (es []events.Event) {
	for i := range n {
		es = append(es, eventWithID(topic, "", fmt.Sprint(prefix, 999-i), i))
	}
	return es
}

// publishTogether publishes batches with descending ids, all of which are waiting before the first request is sent.
// Each has the context of the same index.
func publishTogether(t *testing.T, p *Publisher, contexts []context.Context, batches ...[]events.Event) [][]events.Receipt {
	receipts := make([][]events.Receipt, len(batches))
	var publishing sync.WaitGroup
	p.unordered.turn <- struct{}{}
	for i, es := range batches {
		publishing.Go(func() { receipts[i] = p.Publish(contexts[i], es, false) })
		wait.Until(t, "the batch to wait", func() bool {
			p.unordered.mu.Lock()
			defer p.unordered.mu.Unlock()
			return len(p.unordered.batches) > i
		})
	}
	<-p.unordered.turn
	publishing.Wait()
	return receipts
}

func expectInOrder(t *testing.T, receipts []events.Receipt) {
	t.Helper()
	var last events.Position
	for i, r := range receipts {
		if r.Err != nil || r.Duplicate || r.At.Compare(last) <= 0 {
			t.Fatalf("event %d: got %+v; want a new event after %v", i, r, last)
		}
		last = r.At
	}
}

func TestNewBatchReadsNothing(t *testing.T) {
	t.Parallel()
	var reads, commits atomic.Int64
	p := newTrimmedPublisher(t, func(op string) {
		if counter := map[string]*atomic.Int64{"read": &reads, "commit": &commits}[op]; counter != nil {
			counter.Add(1)
		}
	})
	es := descendingEvents("orders", "", 100)
	slices.Reverse(es)
	first := p.Publish(testContext(t), es, false)
	if expectInOrder(t, first); reads.Load() != 0 || commits.Load() != 3 {
		t.Errorf("100 new events took %d reads and %d commits; want 0 and 3", reads.Load(), commits.Load())
	}
	for i, r := range p.Publish(testContext(t), es, false) {
		if !r.Duplicate || r.At != first[i].At {
			t.Fatalf("event %d again: got %+v; want a duplicate of %+v", i, r, first[i])
		}
	}
}

func TestUnorderedBatchesShareTheirRequests(t *testing.T) {
	t.Parallel()
	p, ctx := newTrimmedPublisher(t, func(string) {}), testContext(t)
	revs := map[int64]bool{}
	for _, receipts := range publishTogether(t, p, []context.Context{ctx, ctx, ctx},
		descendingEvents("orders", "b", 20), descendingEvents("orders", "a", 20), descendingEvents("billing", "c", 10)) {
		expectInOrder(t, receipts)
		for _, r := range receipts {
			revs[r.At.Rev] = true
		}
	}
	if len(revs) != 20 {
		t.Errorf("the batches took %d transactions; want the 20 of the longest", len(revs))
	}
}

// Ids that another topic has, or takes in the same moment, cost no batch its order.
func TestSharedRequestSurvivesIDConflicts(t *testing.T) {
	t.Parallel()
	p, ctx := newTrimmedPublisher(t, func(string) {}), testContext(t)
	p.Publish(ctx, []events.Event{eventWithID("other", "", "b995", 0)}, false)
	ids := map[string]bool{}
	for _, receipts := range publishTogether(t, p, []context.Context{ctx, ctx, ctx},
		descendingEvents("orders", "a", 10), descendingEvents("billing", "a", 10), descendingEvents("orders", "b", 10)) {
		expectInOrder(t, receipts)
		for _, r := range receipts {
			ids[r.ID] = true
		}
	}
	if len(ids) != 30 || ids["b995"] {
		t.Errorf("got the IDs %v; want 30, and not b995", ids)
	}
}

func TestCallerLeavesASharedRequestAlone(t *testing.T) {
	t.Parallel()
	leaving, leave := context.WithCancel(testContext(t))
	defer leave()
	p := newTrimmedPublisher(t, func(op string) {
		if op == "commit" {
			leave()
		}
	})
	receipts := publishTogether(t, p, []context.Context{testContext(t), leaving}, descendingEvents("orders", "a", 10), descendingEvents("orders", "b", 200))
	expectInOrder(t, receipts[0])
	if err := receipts[1][199].Err; !errors.Is(err, context.Canceled) {
		t.Errorf("the last event of the caller that has left: got %v; want its cancellation", err)
	}
}

// A run that resumes from a pause is past its trust deadline before any timer has cancelled its context.
func TestNoCallerWritesForAFencedOne(t *testing.T) {
	t.Parallel()
	p, fenced := newTrimmedPublisher(t, func(string) {}), &clocked.Context{Context: testContext(t)}
	fenced.Over.Store(true)
	receipts := publishTogether(t, p, []context.Context{testContext(t), fenced}, descendingEvents("orders", "a", 10), descendingEvents("orders", "b", 10))
	expectInOrder(t, receipts[0])
	if own, other := receipts[1][0], receipts[0][0]; own.At.Rev == other.At.Rev {
		t.Errorf("the fenced caller's event was written together with another's, at %v", own.At)
	}
}

// After an unknown outcome, an event that an earlier call has stored is still a duplicate.
func TestLostResponseHidesNoDuplicate(t *testing.T) {
	t.Parallel()
	p, e := newTrimmedPublisher(t, func(string) {}), eventWithID("orders", "", "a", 1)
	p.Publish(testContext(t), []events.Event{e}, false)
	p.store = &onceSilentStore{publisherStore: p.store}
	if r := p.Publish(testContext(t), []events.Event{e}, false)[0]; !r.Duplicate {
		t.Errorf("got %+v; want a duplicate", r)
	}
}
