package webhook

import (
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/test/etcdtest"
)

// While a receiver takes nothing, one event is tried now and then, which uses up none of its attempts; once it is back,
// all that waited because of it are tried soon, not at once, and what fails again goes by its schedule.
func TestAReceiverComesBack(t *testing.T) {
	b := newLaneFixture(t, func(s *spec) {
		s.Concurrency, s.Breaker.Failures = 10, 100
		s.Retry.Schedule = []cluster.Duration{cluster.Duration(10 * time.Hour), cluster.Duration(10 * time.Hour)}
	})
	away := outcome{verdict: notSent, err: errTest}
	refs := b.startReady()
	for _, ref := range refs {
		b.finish(ref, away)
	}
	b.lane.queue = nil
	for range 5 {
		if early := b.startReady(); len(early) > 0 {
			t.Fatalf("%v was tried at once", early)
		}
		b.now = b.now.Add(maxTrialInterval)
		tried := b.startReady()
		if len(tried) != 1 {
			t.Fatalf("%v was tried; want one", tried)
		}
		b.finish(tried[0], away)
		if dir, e := b.entry(tried[0]); dir != waitingDir || e.Attempt != 1 || e.Next.Before(b.now.Add(time.Hour)) {
			t.Fatalf("after a trial it is in %q after %d attempts, until %v", dir, e.Attempt, e.Next)
		}
	}
	b.now = b.now.Add(maxTrialInterval)
	b.finish(b.startReady()[0], outcome{verdict: delivered, status: 200})
	at := map[time.Time]bool{}
	for _, d := range b.lane.due {
		at[d.dueAt] = true
		if d.dueAt.After(b.now.Add(maxRecoverySpread)) {
			t.Errorf("%s is tried after %v", d.ref, d.dueAt.Sub(b.now))
		}
	}
	if len(at) < 2 {
		t.Error("all are tried at the same time")
	}
	b.now = b.now.Add(maxRecoverySpread)
	again := b.startReady()
	if len(again) != len(refs)-1 {
		t.Fatalf("%d are tried after the receiver is back; want %d", len(again), len(refs)-1)
	}
	b.finish(again[0], outcome{verdict: refused, status: 409, err: errTest})
	b.finish(again[1], outcome{verdict: delivered, status: 200})
	if _, e := b.entry(again[0]); e.Next.Before(b.now.Add(time.Hour)) || b.lane.due[0].dueAt.Before(b.now.Add(time.Hour)) {
		t.Error("what fails while others are taken is tried again and again")
	}
}

// What waits for hours is tried at once when somebody says so, though the webhook does well otherwise.
func TestRetryAtOnce(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	r := newRig(t, e.Endpoints())
	var refusals atomic.Int64
	rec := newReceiver(t, func(w http.ResponseWriter, q *http.Request) {
		if q.Header.Get("Webhook-Id") == eventID(0) && refusals.Add(1) == 1 {
			w.WriteHeader(http.StatusConflict)
		}
	})
	r.publish(0, 1)
	h := r.hold("w", rec.URL, `, "concurrency": 1, "retry": {"schedule": ["2h", "2h"]}, "breaker": {"failures": 0}`)
	_ = h.awaitState(stateFailing)
	r.awaitLedger("w", "it waits", func(found map[string]string, c cursor) bool {
		return len(idsIn(found, waitingDir)) == 1 && len(c.Flight) == 0
	})
	r.publish(1, 1)
	_ = h.awaitState(stateReady)
	store, err := lease.Open(lease.Config{Endpoints: e.Endpoints()})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	if n, err := NewOperator(store).Retry(r.ctx, "w"); n != 1 || err != nil {
		t.Errorf("%d are tried now, %v; want one", n, err)
	}
	r.awaitLedger("w", "nothing waits", func(found map[string]string, c cursor) bool { return len(idsIn(found, waitingDir))+len(c.Flight) == 0 })
	if n := rec.counts()[eventID(0)]; n != 2 {
		t.Errorf("it came %d times; want 2", n)
	}
}

// While there is nothing to try a receiver with, nobody looks for it again and again.
func TestNoTrialWithoutAnEvent(t *testing.T) {
	b := newLaneFixture(t, func(s *spec) { s.InDoubt = doubtProbe })
	ref := b.startReady()[0]
	for active := range b.lane.active {
		if active != ref {
			b.finish(active, outcome{verdict: delivered, status: 200})
		}
	}
	b.lane.queue = nil
	b.finish(ref, outcome{verdict: inDoubt, err: errTest})
	b.lane.finishProbe(b.lane.unsettled[ref], probeUnknown, errTest, b.now)
	b.now = b.lane.pacer.trialAt
	b.lane.due[0].dueAt = b.now.Add(time.Hour)
	if _, wake := b.admit(); !wake.After(b.now) {
		t.Errorf("it is to look again %v from now", wake.Sub(b.now))
	}
}
