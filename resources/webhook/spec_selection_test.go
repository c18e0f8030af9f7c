package webhook

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// stopAndWait ends the run, with its copies and notices.
func (h *holder) stopAndWait() {
	h.stop()
	_ = h.wait()
}

// awaitEntries waits until the webhook w has these numbers of entries, and no attempt in flight.
func (r *rig) awaitEntries(waiting, inDoubt, dead int) {
	r.t.Helper()
	r.awaitLedger("w", fmt.Sprintf("%d waiting, %d in doubt and %d dead", waiting, inDoubt, dead), func(found map[string]string, c cursor) bool {
		return len(idsIn(found, waitingDir)) == waiting && len(idsIn(found, doubtDir)) == inDoubt && len(idsIn(found, deadDir)) == dead && len(c.Flight) == 0
	})
}

// expectReplay replays events of the webhook w, and checks the numbers of both the plan and the holder.
func (r *rig) expectReplay(c Choice, sent, withheld int) {
	r.t.Helper()
	o := NewOperator(r.store)
	p, err := o.Plan(r.ctx, "w", Replay, c)
	if err != nil || len(p.Events) != sent || p.Withheld != withheld {
		r.t.Fatalf("want a plan that sends %d and withholds %d, got %+v, %v", sent, withheld, p, err)
	}
	if n, err := o.Execute(r.ctx, p); err != nil || n != sent || p.Withheld != withheld {
		r.t.Fatalf("want %d sent and %d withheld, got %d and %d, %v", sent, withheld, n, p.Withheld, err)
	}
}

// leaveBacklog runs the webhook w until event 0 is waiting, 1 is in doubt and 2 is dead.
func (r *rig) leaveBacklog(fields string) {
	r.t.Helper()
	rec := newReceiver(r.t, func(w http.ResponseWriter, q *http.Request) {
		status, ok := map[string]int{eventID(1): 504, eventID(2): 400}[q.Header.Get("Webhook-Id")]
		if !ok {
			status = http.StatusConflict
		}
		http.Error(w, "private", status)
	})
	r.publish(0, 3)
	h := r.hold("w", rec.URL+"/private", `, "retry": {"schedule": ["1h"], "on_status": ["409"]}`+strings.ReplaceAll(fields, "URL", rec.URL))
	r.awaitEntries(1, 1, 1)
	h.stopAndWait()
}

// After these changes, no attempt, probe, copy or notice has an event of the backlog, and its ordering keys are free.
func TestUnselectedEventsAreWithheld(t *testing.T) {
	const byKey, probe = `, "ordering": "key", "ordering_key": "data.n"`, `, "in_doubt": "probe", "probe": {"url": "URL/{id}"}`
	const both = `, "topics": ["t", "u"]`
	for name, c := range map[string]struct{ always, edit string }{
		"topics":          {byKey, `, "topics": ["u"]`},
		"event_types":     {byKey, both + `, "event_types": ["own"]`},
		"filter":          {byKey, both + `, "filter": "topic == 'u'"`},
		"filter error":    {byKey, both + `, "filter": "data.own.ok"`},
		"filter with now": {byKey, both + `, "filter": "topic == 'u' && now() > date('2020-01-01')"`},
		"probe":           {probe, both + `, "filter": "topic == 'u'"`},
		"another account": {byKey, both},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t, etcdtest.Start(t).Endpoints())
			r.runner.notifier.Publish = func(_ context.Context, es []events.Event, _ bool) []events.Receipt {
				t.Errorf("want no copy or notice, got %s", es[0].Data)
				return make([]events.Receipt, len(es))
			}
			r.leaveBacklog(c.always)
			if name == "another account" {
				r.removeWebhook(false)
			}
			ctx, stopWaiting := context.WithCancel(r.ctx)
			defer stopWaiting()
			r.ctx = ctx
			rec := newReceiver(t, func(_ http.ResponseWriter, q *http.Request) {
				if id := q.Header.Get("Webhook-Id"); id != "own" {
					t.Errorf("want only selected events, got %q at %s", id, q.URL)
					stopWaiting()
				}
			})
			h := r.hold("w", rec.URL, strings.ReplaceAll(c.always+c.edit+`, "start": "now", "breaker": {"failures": 1},
				"dead_letter": {"url": "URL/dead", "topic": "dead"}, "notify": {"topic": "ops"}`, "URL", rec.URL))
			r.awaitEntries(0, 0, 3)
			r.expectReplay(Choice{All: Dead}, 0, 3)
			r.put("topics/u/own", `{"type": "own", "data": {"n": 1, "own": {"ok": true}}}`)
			wait.Until(t, "the selected event", func() bool { return rec.counts()["own"] == 1 })
			h.stopAndWait()
			for i := range 3 {
				fate, err := NewOperator(r.store).Find(r.ctx, "w", eventID(i))
				if err != nil || fate.State != Dead || !strings.HasPrefix(fate.Reason, "withheld: ") || strings.Contains(fate.Reason, "in doubt") != (i == 1) {
					t.Errorf("want event %d shown as withheld, got %+v, %v", i, fate, err)
				}
			}
		})
	}
}

// The ledger shows nothing of the previous account's receiver, and an operator can still send an event by naming it.
func TestInheritedEventsAreSentOnlyByName(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	r.leaveBacklog("")
	r.removeWebhook(false)
	rec := newReceiver(t, respondStatus(http.StatusOK))
	h := r.hold("w", rec.URL, `, "start": "now"`)
	r.awaitEntries(0, 0, 3)
	h.stopAndWait()
	if found, _ := r.ledger("w"); strings.Contains(fmt.Sprint(found), "private") {
		t.Errorf("want no URL or response of the previous account, got %v", found)
	}
	r.hold("w", rec.URL, `, "start": "now"`)
	r.expectReplay(Choice{All: Dead}, 0, 3)
	r.expectReplay(Choice{Events: []string{eventID(2)}}, 1, 0)
	if r.awaitEntries(0, 0, 2); len(rec.counts()) != 1 {
		t.Errorf("want the named event, got %v", rec.counts())
	}
}

func TestNewURLAndSecretKeepTheBacklog(t *testing.T) {
	for name, filter := range map[string]string{"same filter": "data.n < 5", "wider filter": "data.n < 9"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t, etcdtest.Start(t).Endpoints())
			r.leaveBacklog(`, "filter": "data.n < 5", "auth": {"type": "bearer", "token": "old"}`)
			rec := newReceiver(t, respondStatus(http.StatusOK))
			r.hold("w", rec.URL, `, "filter": "`+filter+`", "auth": {"type": "bearer", "token": "new"}`)
			r.expectReplay(Choice{All: InDoubt}, 1, 0)
			r.expectReplay(Choice{All: Dead}, 1, 0)
			if r.awaitEntries(0, 0, 0); len(rec.counts()) != 3 {
				t.Errorf("want three events, got %v", rec.counts())
			}
		})
	}
}

// The filter fails on event 0 and excludes 1. It selects 2, on which only the ordering key fails.
func TestFailedExpressions(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	var copies atomic.Int64
	r.runner.notifier.Publish = func(_ context.Context, es []events.Event, _ bool) []events.Receipt {
		if copies.Add(int64(len(es))) > 1 || !strings.Contains(string(es[0].Data), `{"n":2}`) {
			t.Errorf("want only a copy of event 2, got %s among %d", es[0].Data, copies.Load())
		}
		return make([]events.Receipt, len(es))
	}
	rec := newReceiver(t, respondStatus(http.StatusOK))
	r.publish(0, 3)
	h := r.hold("w", rec.URL, `, "filter": "data.n == 0 ? data.a.b : data.n == 2", "ordering": "key", "ordering_key": "data.a.b", "dead_letter": {"topic": "dead"}`)
	r.awaitEntries(0, 0, 2)
	r.expectReplay(Choice{Events: []string{eventID(0), eventID(1)}}, 0, 2)
	r.expectReplay(Choice{All: Dead}, 1, 1)
	r.awaitEntries(0, 0, 1)
	h.stopAndWait()
	if fate, err := NewOperator(r.store).Find(r.ctx, "w", eventID(1)); fate.State != Skipped || len(rec.counts()) != 1 || copies.Load() != 1 {
		t.Errorf("want event 1 skipped, one request and one copy, got %s (%v), %v and %d", fate.State, err, rec.counts(), copies.Load())
	}
	r.hold("w", rec.URL, "")
	r.expectReplay(Choice{All: Dead}, 1, 0)
	r.awaitEntries(0, 0, 0)
}

// A filter for fresh events doesn't cancel the retry of one that it has selected, also under the next holder.
func TestFilterWithTheClockDecidesOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, e := specWith(t, `, "filter": "now() - time < duration('1m')"`), orderEvent()
		s.Topics, e.Time = []string{e.Topic}, time.Now()
		first, next := newLane(s, &throttle{}, 1, 1, func(string, *delivery) {}), newLane(s, &throttle{}, 2, 2, nil)
		first.enqueue(e, "", time.Now())
		first.withdraw(first.activateNext(time.Now()), time.Now())
		found, _ := parseLedger([]state.Record{{Name: waitingDir + e.Ref(), Value: first.changes[e.Ref()][0].Value}})
		time.Sleep(time.Hour)
		next.restore(found, time.Now())
		get := func(context.Context, string) (events.Event, error) { return e, nil }
		if _, err := s.readSelected(t.Context(), get, next.findCandidate(e.Ref())); err != nil {
			t.Errorf("want the waiting event, got %v", err)
		}
		if _, err := s.readSelected(t.Context(), get, candidate{ref: e.Ref()}); !errors.Is(err, errWithheld) {
			t.Errorf("want an event without a record withheld, got %v", err)
		}
	})
}

// The entries of older releases have no match. A filter with now() cancels none of their retries, unless it was edited
// or has never selected the event.
func TestOlderEntriesKeepTheirClockFilter(t *testing.T) {
	const filter = "now() - time < duration('1m')"
	s, e := specWith(t, `, "filter": "`+filter+`"`), orderEvent()
	s.Topics, e.Time, e.At.Rev = []string{e.Topic}, time.Now().Add(-time.Hour), 7
	get := func(context.Context, string) (events.Event, error) { return e, nil }
	for _, test := range []struct {
		dir, filter string
		attempt     int
		isWithheld  bool
	}{
		{waitingDir, filter, 1, false},
		{deadDir, filter, 3, false},
		{deadDir, filter, 0, true},
		{waitingDir, "now() > time", 1, true},
	} {
		found, _ := parseLedger([]state.Record{{Name: test.dir + e.Ref(), Value: mustMarshal(entry{Attempt: test.attempt})}})
		found.history = &selectionHistory{Selections: []selection{{Topics: s.Topics, Filter: test.filter}}}
		l := newLane(s, &throttle{}, 1, 1, nil)
		l.restore(found, time.Now())
		if _, err := s.readSelected(t.Context(), get, l.findCandidate(e.Ref())); errors.Is(err, errWithheld) != test.isWithheld {
			t.Errorf("%+v: got %v", test, err)
		}
	}
}
