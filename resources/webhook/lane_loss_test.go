package webhook

import (
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
)

// failEvents runs the webhook w, whose receiver answers three events with status, and then accepts all.
func (r *rig) failEvents(status int, fields string) (*holder, *receiver) {
	r.t.Helper()
	var requests atomic.Int64
	rec := newReceiver(r.t, func(w http.ResponseWriter, _ *http.Request) {
		if requests.Add(1) <= 3 {
			w.WriteHeader(status)
		}
	})
	r.publish(0, 4)
	h := r.hold("w", rec.URL, `, "concurrency": 1`+fields)
	r.awaitLedger("w", "a delivery", func(_ map[string]string, c cursor) bool { return len(c.Taken) > 0 })
	return h, rec
}

func TestAReplayOmitsEventsThatAreGone(t *testing.T) {
	t.Parallel()
	for s, status := range map[State]int{Dead: http.StatusBadRequest, InDoubt: http.StatusGatewayTimeout} {
		t.Run(string(s), func(t *testing.T) {
			t.Parallel()
			r := newRig(t, etcdtest.Start(t).Endpoints())
			r.failEvents(status, `, "retry": {"on_status": ["503"]}`)
			r.deleteEvents(0, 2)
			o := NewOperator(r.store)
			p, err := o.Plan(r.ctx, "w", Replay, Choice{All: s})
			if err != nil || len(p.Events) != 1 || p.Gone != 2 {
				t.Fatalf("the plan is %+v (%v); want one event, and two that are gone", p, err)
			}
			if n, err := o.Execute(r.ctx, p); n != 1 || err != nil {
				t.Errorf("replayed %d events (%v); want 1", n, err)
			}
			r.awaitSettled("w", 3)
			if n, err := o.Execute(r.ctx, p); n != 0 || err != nil {
				t.Errorf("the second replay sent %d events (%v); want none, and no error", n, err)
			}
			if p, err = o.Plan(r.ctx, "w", Replay, Choice{All: s}); err != nil || len(p.Events) != 0 || p.Gone != 2 {
				t.Errorf("the second plan is %+v (%v); want only two events that are gone", p, err)
			}
			if _, err := o.Plan(r.ctx, "w", Replay, Choice{Events: []string{eventID(0)}}); !errors.Is(err, ErrNoEvent) {
				t.Errorf("the plan for a named event returned %v; want ErrNoEvent", err)
			}
			if f, err := o.Find(r.ctx, "w", eventID(0)); err != nil || f.State != s || !f.Gone || !strings.HasPrefix(f.Reason, reasonGone) {
				t.Errorf("the event is %+v (%v); want it to be %s and gone", f, err, s)
			}
			if p, err = o.Plan(r.ctx, "w", Drop, Choice{All: s}); err != nil {
				t.Fatal(err)
			}
			if n, err := o.Execute(r.ctx, p); n != 2 || err != nil {
				t.Errorf("dropped %d events (%v); want 2", n, err)
			}
		})
	}
}

func TestAWaitingEventThatIsGoneIsNoFailureOfTheReceiver(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	h, rec := r.failEvents(http.StatusConflict, `, "retry": {"on_status": ["409"], "schedule": ["1h"]}`)
	r.deleteEvents(0, 3)
	if n, err := NewOperator(r.store).Retry(r.ctx, "w"); n != 0 || err != nil {
		t.Errorf("retried %d events (%v); want none", n, err)
	}
	r.awaitSettled("w", 3)
	if d := r.expectLosses(0, 3); d.Counts[Dead] != 3 || !d.FailingSince.IsZero() || len(d.Attempts) != len(rec.counts()) {
		t.Errorf("the deliveries are %+v; want three dead letters, and no further attempt or failure", d)
	}
	_ = h.awaitState(stateMissed)
}
