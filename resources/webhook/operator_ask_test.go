package webhook

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/lease"
)

// failingWebhook is the webhook w, whose receiver answers with a status that the test can change.
type failingWebhook struct {
	*rig
	*Operator
	receiver *receiver
	status   atomic.Int64
}

// statusFor has the response that leaves an event of a failingWebhook in each state.
var statusFor = map[State]int64{Waiting: http.StatusConflict, InDoubt: http.StatusGatewayTimeout, Dead: http.StatusBadRequest}

// newFailingWebhook runs the webhook until n events are in the state s.
func newFailingWebhook(r *rig, s State, n int) *failingWebhook {
	w := &failingWebhook{rig: r, Operator: NewOperator(r.store)}
	w.status.Store(statusFor[s])
	w.receiver = newReceiver(r.t, func(a http.ResponseWriter, _ *http.Request) { a.WriteHeader(int(w.status.Load())) })
	r.publish(0, n)
	r.hold("w", w.receiver.URL, `, "concurrency": 64, "breaker": {"failures": 0}, "retry": {"schedule": ["1h", "1h"], "on_status": ["409"]}`)
	w.awaitOnly(s, n)
	return w
}

// awaitOnly waits until n events are in the state s, and all others are settled.
func (w *failingWebhook) awaitOnly(s State, n int) {
	w.t.Helper()
	counts := map[State]int{s: n}
	w.awaitEntries(counts[Waiting], counts[InDoubt], counts[Dead])
}

func (w *failingWebhook) mustPlan(do Action, c Choice) *Plan {
	w.t.Helper()
	p, err := w.Plan(w.ctx, "w", do, c)
	if err != nil {
		w.t.Fatal(err)
	}
	return p
}

func (w *failingWebhook) expectDone(p *Plan, want int) {
	w.t.Helper()
	if n, err := w.Execute(w.ctx, p); n != want || err != nil {
		w.t.Fatalf("%s affected %d events (%v); want %d", p.Do, n, err, want)
	}
}

// Events that fail after a preview, or even after the plan that is carried out, are left alone.
func TestOnlyConfirmedEventsAreAffected(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		do Action
		s  State
		n  int
	}{{Drop, Dead, 2}, {Replay, Dead, 2}, {Drop, InDoubt, 2}, {Replay, InDoubt, 2}, {Drop, Waiting, 2}, {Drop, Dead, 2*maxSightings + 1}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			t.Parallel()
			w := newFailingWebhook(newRig(t, etcdtest.Start(t).Endpoints()), c.s, c.n)
			confirmed := Choice{All: c.s, AsOf: w.mustPlan(c.do, Choice{All: c.s}).AsOf}
			if c.s == Waiting { // a retry that fails leaves an event the one that was confirmed
				w.expectDone(w.mustPlan(Replay, Choice{All: Waiting}), c.n)
				w.awaitLedger("w", "the retries", func(found map[string]string, at cursor) bool {
					return len(at.Flight) == 0 && !strings.Contains(fmt.Sprint(found), `"replayed"`)
				})
			}
			w.publish(c.n, 2)
			w.awaitOnly(c.s, c.n+2)
			p := w.mustPlan(c.do, confirmed)
			if all, err := w.PlanAll(w.ctx, c.do, confirmed); err != nil || len(all["w"].Events) != c.n {
				t.Errorf("the plan for all webhooks has %d events (%v); want %d", len(all["w"].Events), err, c.n)
			}
			w.publish(c.n+2, 1)
			w.awaitOnly(c.s, c.n+3)
			w.status.Store(http.StatusOK)
			w.expectDone(p, c.n)
			w.awaitOnly(c.s, 3)
			found, _ := w.ledger("w")
			want := []string{eventID(c.n), eventID(c.n + 1), eventID(c.n + 2)}
			if left := slices.Sorted(slices.Values(idsIn(found, c.s.dir()))); !slices.Equal(left, want) {
				t.Errorf("%v are left; want %v", left, want)
			}
			if _, err := w.Plan(w.ctx, "w", c.do, confirmed); !errors.Is(err, ErrRefused) {
				t.Errorf("a second confirmation returned %v; want a refusal", err)
			}
		})
	}
}

// Of two operators who have seen the same event, the second changes nothing and hears why, whether the first decides
// before the second one's plan or after it.
func TestOnlyTheFirstOperatorDecides(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		s             State
		first, second Action
		failsAgain    bool
		want          string
	}{
		"two replays":           {Dead, Replay, Replay, false, "it was delivered"},
		"two replays in doubt":  {InDoubt, Replay, Replay, false, "it was delivered"},
		"in doubt again":        {InDoubt, Replay, Replay, true, "is now in doubt"},
		"a drop after a replay": {Dead, Replay, Drop, false, "it was delivered"},
		"dead again":            {Dead, Replay, Drop, true, "is now dead"},
		"a replay after a drop": {Dead, Drop, Replay, false, "it was dropped"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newFailingWebhook(newRig(t, etcdtest.Start(t).Endpoints()), c.s, 1)
			byID := Choice{Events: []string{eventID(0)}}
			named, byState := w.mustPlan(c.second, byID), w.mustPlan(c.second, Choice{All: c.s})
			left, later := 1, []Choice{{Events: byID.Events, AsOf: named.AsOf}}
			if !c.failsAgain {
				w.status.Store(http.StatusOK)
				left, later = 0, append(later, Choice{Events: []string{named.Events[0].Event}})
			}
			w.expectDone(w.mustPlan(c.first, byID), 1)
			w.awaitOnly(c.s, left)
			sent := w.receiver.counts()[eventID(0)]

			if n, err := w.Execute(w.ctx, named); n != 0 || !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), c.want) {
				t.Errorf("the holder answered %d, %v; want a refusal with %q", n, err, c.want)
			}
			w.expectDone(byState, 0)
			for _, choice := range later {
				if _, err := w.Plan(w.ctx, "w", c.second, choice); err == nil || !strings.Contains(err.Error(), c.want) {
					t.Errorf("the plan for %+v returned %v; want an error with %q", choice, err, c.want)
				}
			}
			for _, deliberate := range []Choice{byID, {Events: []string{named.Events[0].Event}, Again: true}} {
				w.expectDone(w.mustPlan(Replay, deliberate), 1)
				w.awaitOnly(c.s, left)
			}
			if got := w.receiver.counts()[eventID(0)] - sent; got != 2 {
				t.Errorf("the receiver got the event %d more times; want only the 2 deliberate replays", got)
			}
		})
	}
}

// An event that the holder refuses doesn't stop those in later requests, and the count includes them.
func TestARefusalDoesNotStopALongList(t *testing.T) {
	t.Parallel()
	const n = maxSightings + 2
	w := newFailingWebhook(newRig(t, etcdtest.Start(t).Endpoints()), Dead, n)
	var all Choice
	for i := range n {
		all.Events = append(all.Events, eventID(i))
	}
	p := w.mustPlan(Drop, all)
	w.expectDone(w.mustPlan(Drop, Choice{Events: all.Events[:1]}), 1)
	done, err := w.Execute(w.ctx, p)
	if want := fmt.Sprintf("done for %d of %d events", n-1, n); done != n-1 || !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), want) {
		t.Fatalf("%d events were dropped (%v); want a refusal with %q", done, err, want)
	}
	w.awaitOnly(Dead, 0)
}

// laggingStore is a store whose watch delivers nothing until resume is closed, and then no deletions.
type laggingStore struct {
	*lease.Store
	resume chan struct{}
}

// FollowRange implements state.Store.
func (s laggingStore) FollowRange(ctx context.Context, r lease.Range, out chan<- cluster.Batch) error {
	batches := make(chan cluster.Batch, 100)
	var forwarding sync.WaitGroup
	defer forwarding.Wait()
	defer close(batches)
	forwarding.Go(func() {
		for b := range batches {
			if !b.Listing {
				<-s.resume
			}
			b.Records = slices.DeleteFunc(b.Records, func(r cluster.Record) bool { return r.Deleted })
			out <- b
		}
	})
	return s.Store.FollowRange(ctx, r, batches)
}

// A holder that hears of a request only after its withdrawal doesn't carry it out.
func TestAWithdrawnRequestIsNotCarriedOut(t *testing.T) {
	t.Parallel()
	endpoints := etcdtest.Start(t).Endpoints()
	r := newRig(t, endpoints)
	lagging := laggingStore{r.store, make(chan struct{})}
	r.runner.env.Batcher = state.New(lagging, state.Options{})
	var running sync.WaitGroup
	running.Go(func() { _ = r.runner.env.Batcher.Run(t.Context()) })
	t.Cleanup(running.Wait)
	w := newFailingWebhook(r, Dead, 3)
	w.status.Store(http.StatusOK)
	for i, do := range []Action{Replay, Drop} {
		p := w.mustPlan(do, Choice{Events: []string{eventID(i)}})
		if _, err := w.Execute(etcdtest.ContextUntilPut(t, endpoints, "/drm/asks/"), p); !errors.Is(err, state.ErrUnanswered) {
			t.Errorf("the %s returned %v; want that it was withdrawn", do, err)
		}
	}
	close(lagging.resume)
	w.expectDone(w.mustPlan(Drop, Choice{Events: []string{eventID(2)}}), 1) // the holder has seen the others by now
	if found, _ := w.ledger("w"); len(idsIn(found, deadDir)) != 2 {
		t.Errorf("the dead letters are %v; want the 2 whose requests were withdrawn", idsIn(found, deadDir))
	}
}
