//go:build e2e

package webhook

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/feed/memory"
	"github.com/drm-cluster/drm/test/etcdtest"
	"github.com/drm-cluster/drm/test/wait"
)

func TestHangingWebhooksGiveUpTheirMemory(t *testing.T) {
	t.Parallel()
	const size, count = 20_000, 12
	r, budget := newRig(t, etcdtest.Start(t).Endpoints()), memory.NewBudget(50*size)
	r.runner.memory = []*memory.Budget{budget}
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
	if _, err := NewOperator(r.store).Carry(r.ctx, &Plan{id: "hanging", asks: []Ask{{Do: Drop, All: Dead}}}); err != nil { // wakes a run that is blocked already
		t.Fatal(err)
	}
	r.hold("healthy", newReceiver(t, respondStatus(http.StatusOK)).URL, "")
	r.awaitSettled("healthy", count-1)
	wait.Until(t, "the queue's memory is free", func() bool { return budget.Used() == others })
	close(answer)
	r.awaitSettled("hanging", count-1)
	expectSent(t, hanging, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11)
}

func TestAStreamIsDeliveredWithinAnyBudget(t *testing.T) {
	for _, size := range []int64{0, 2000} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			s, budget := newStreamFixture(t), memory.NewBudget(size)
			s.runner.memory = []*memory.Budget{budget}
			for i := range 40 {
				s.publish(eventID(i))
			}
			rec := newReceiver(t, func(_ http.ResponseWriter, req *http.Request) {
				if free := budget.FindFree(); free < 0 {
					t.Errorf("the reserve is exceeded by %d bytes; want 0", -free)
				}
				s.recordPost(req)
			})
			end, _ := s.run(rec.URL, `, "start": "oldest"`)
			got := len(s.awaitPosts(40))
			if end(); got != 40 || budget.Used() != 0 {
				t.Errorf("%d events arrived, and %d bytes stay charged; want 40 and 0", got, budget.Used())
			}
		})
	}
}
