package webhook

import (
	"maps"
	"net/http"
	"slices"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// startSkipping runs a webhook that selects only event 3, until it has skipped 0 to 2 without writing its cursor.
func startSkipping(t *testing.T) (*rig, *receiver, *holder) {
	t.Parallel()
	r, rec := newRig(t, etcdtest.Start(t).Endpoints()), newReceiver(t, respondStatus(http.StatusOK))
	lazy := r.runner.lazy
	lazy.isPlanned = true // no review, as for most cursors of a crowded topic
	h := r.hold("w", rec.URL, `, "filter": "data.n == 3"`)
	r.awaitLedger("w", "the first cursor", func(_ map[string]string, c cursor) bool { return c.Lazy })
	r.publish(0, 3)
	wait.Until(t, "three events are skipped", func() bool {
		lazy.mu.Lock()
		defer lazy.mu.Unlock()
		return slices.ContainsFunc(slices.Collect(maps.Values(lazy.lags)), func(g *lag) bool { return g.events == 3 })
	})
	return r, rec, h
}

func expectSent(t *testing.T, rec *receiver, numbers ...int) {
	t.Helper()
	want := map[string]int{}
	for _, n := range numbers {
		want[eventID(n)]++
	}
	if got := rec.counts(); !maps.Equal(got, want) {
		t.Errorf("the receiver got %v; want %v", got, want)
	}
}

func (r *rig) expectSkipped(number int) {
	r.t.Helper()
	if f, err := NewOperator(r.store).Find(r.ctx, "w", eventID(number)); err != nil || f.State != Skipped {
		r.t.Errorf("event %d is %s, %v; want skipped", number, f.State, err)
	}
}

func TestAnEditAfterACrashSendsNothingThatWasSkipped(t *testing.T) {
	r, rec, h := startSkipping(t)
	h.lose(cluster.ErrClaimLost)
	_ = h.wait()
	r.publish(3, 1)
	r.put("resources/webhook/w", `{"url": "https://a.example", "topics": ["t"], "filter": "data.n < 9"}`)
	r.publish(4, 1)
	r.hold("w", rec.URL, "")
	r.publish(5, 1)
	r.awaitSettled("w", 5)
	expectSent(t, rec, 3, 4, 5)
	r.expectSkipped(1)

	if _, err := NewOperator(r.store).Execute(r.ctx, &Plan{id: "w", asks: []Ask{{Do: Replay, After: &events.Position{}}}}); err != nil {
		t.Fatal(err)
	}
	r.awaitSettled("w", 5)
	expectSent(t, rec, 0, 1, 2, 3, 3, 4, 4, 5, 5)
}

func TestAnEditAfterAStopAppliesToTheUnreadEvents(t *testing.T) {
	r, rec, h := startSkipping(t)
	h.stop()
	_ = h.wait()
	r.publish(3, 2)
	r.hold("w", rec.URL, "")
	r.awaitSettled("w", 4)
	expectSent(t, rec, 3, 4)
}

func TestSkippedEventsAreNoBacklog(t *testing.T) {
	r, _, _ := startSkipping(t)
	d, err := NewOperator(r.store).ReadDeliveries(r.ctx, "w")
	if err != nil {
		t.Fatal(err)
	}
	if _, c := r.ledger("w"); c.At.Rev != 0 || *d.Backlog != 0 || r.runner.env.Topics.Unread() != 0 {
		t.Errorf("the stored cursor is %s, the backlog %d, and its metric %d; want 0 for all", c.At, *d.Backlog, r.runner.env.Topics.Unread())
	}
	r.expectSkipped(2)
}
