package webhook

import (
	"net/http"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

func TestHangingWebhooksGiveUpTheirMemory(t *testing.T) {
	t.Parallel()
	const size, count = 20_000, 12
	r, budget := newRig(t, etcdtest.Start(t).Endpoints()), footprint.NewBudget(50*size)
	r.runner.memory = []*footprint.Budget{budget}
	for i := range count {
		r.put("topics/t/"+eventID(i), `"`+strings.Repeat("x", size)+`"`)
	}
	answer := make(chan struct{})
	hanging := newReceiver(t, func(_ http.ResponseWriter, req *http.Request) {
		select {
		case <-answer:
		case <-req.Context().Done():
		}
	})
	r.hold("hanging", hanging.URL, `, "timeout": "10m", "delivery": "at_least_once"`)
	wait.Until(t, "the queue is charged", func() bool { return len(hanging.counts()) == 4 && budget.Used() >= 8*size })
	others := 2 * budget.Size()
	budget.RecordUse(0, others)
	if _, err := NewOperator(r.store).Execute(r.ctx, &Plan{id: "hanging", asks: []Ask{{Do: Drop, All: Dead}}}); err != nil { // wakes a run that is blocked already
		t.Fatal(err)
	}
	r.hold("healthy", newReceiver(t, respondStatus(http.StatusOK)).URL, "")
	r.awaitSettled("healthy", count-1)
	wait.Until(t, "the queue's memory is free", func() bool { return budget.Used() == others })
	close(answer)
	r.awaitSettled("hanging", count-1)
	expectSent(t, hanging, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11)
}

// A hanging webhook of large events keeps to its share, and leaves room for the parallel requests of small ones.
func TestRequestsInFlightKeepToTheirBudget(t *testing.T) {
	t.Parallel()
	const size, count = 100_000, 8
	r, budget := newRig(t, etcdtest.Start(t).Endpoints()), footprint.NewBudget(5*size)
	r.runner.requestMemory = budget
	for i := range count {
		r.put("topics/large/"+eventID(i), `"`+strings.Repeat("x", size)+`"`)
		r.put("topics/t/"+eventID(i), `"small"`)
	}
	answer := make(chan struct{})
	hang := func(_ http.ResponseWriter, req *http.Request) {
		select {
		case <-answer:
		case <-req.Context().Done():
		}
	}
	large, small := newReceiver(t, hang), newReceiver(t, hang)
	r.hold("large", large.URL, `, "timeout": "10m", "concurrency": 8, "topics": ["large"]`)
	wait.Until(t, "three large requests have arrived", func() bool { return len(large.counts()) >= 3 })
	r.hold("small", small.URL, `, "timeout": "10m", "concurrency": 8`)
	wait.Until(t, "all small requests are in flight", func() bool { return len(small.counts()) == count })
	if got := len(large.counts()); got != 3 {
		t.Errorf("%d large requests are in flight; want the first, and two within the budget", got)
	}
	close(answer)
	wait.Until(t, "all large events have arrived", func() bool { return len(large.counts()) == count })
	wait.Until(t, "the budget is free", func() bool { return budget.Used() == 0 })
}
