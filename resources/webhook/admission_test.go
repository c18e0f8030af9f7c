package webhook

import (
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
)

// An intent is stored only once it has a connection slot, because every stored intent is in doubt if the node dies.
func TestAnIntentWaitsForAConnection(t *testing.T) {
	t.Parallel()
	const connections, shared = 256, 192 // the most slots of a host, and those among them that busy webhooks always get
	r := newRig(t, etcdtest.Start(t).Endpoints())
	var came atomic.Int64
	full, answer := make(chan struct{}), make(chan struct{})
	rec := newReceiver(t, func(http.ResponseWriter, *http.Request) {
		if came.Add(1) == shared {
			close(full)
		}
		<-answer
	})
	r.publish(0, 100)
	ids := []string{"a", "b", "c"}
	for _, id := range ids {
		r.hold(id, rec.URL, `, "concurrency": 100`)
	}
	select {
	case <-full:
	case <-r.ctx.Done():
		t.Errorf("only %d requests are under way", came.Load())
	}
	intents := 0
	for _, id := range ids {
		_, c := r.ledger(id)
		intents += len(c.Flight)
	}
	if intents > connections {
		t.Errorf("%d intents are on record for %d connections", intents, connections)
	}
	close(answer)
	for _, id := range ids {
		r.awaitSettled(id, 99)
	}
	for id, n := range rec.counts() {
		if n != len(ids) {
			t.Errorf("%s came %d times; want once to each", id, n)
		}
	}
}

// Webhooks that wait for their first connection slot get one each, and use it although others are still waiting.
func TestEachWebhookBeginsBeforeAnyCatchesUp(t *testing.T) {
	synctest.Test(t, checkEachWebhookBegins) // the window would grow in real time
}

func checkEachWebhookBegins(t *testing.T) {
	s := senderTo(t, "http://127.0.0.1:1", "")
	others := []*httpclient.ReservedSlots{s.client.NewReservedSlots()}
	for others[0].Request(1) {
		others = slices.Insert(others, 0, s.client.NewReservedSlots())
	}
	others[0].Close() // it has found no slot
	var loops []*loop
	for range 3 {
		lp := newLoop(&scope{ctx: t.Context(), spec: s.spec}, s.client.NewReservedSlots())
		for _, ref := range []string{"a", "b", "c", "d"} {
			lp.lane.queue = append(lp.lane.queue, &delivery{ref: ref})
		}
		lp.admission.admitWithConns(lp.lane, time.Now())
		loops = append(loops, lp)
	}
	for i, lp := range loops {
		others[i+1].Close()
		select {
		case <-lp.admission.connsGranted():
			lp.admission.acceptConns()
		default:
		}
		if begun, _ := lp.admission.admitWithConns(lp.lane, time.Now()); len(begun) != 1 {
			t.Errorf("webhook %d begins %d deliveries with the connection that came free", i, len(begun))
		}
	}
}

// An outcome waits for those of other attempts, but no longer than a write takes.
func TestOutcomesAreBatched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := defaultSpec()
		lp := newLoop(&scope{ctx: t.Context(), Runner: New(kindenv.New(kindenv.Offline())), spec: &s, claim: cluster.Claim{Held: t.Context()}}, &httpclient.ReservedSlots{})
		lp.writer.hasNewResult, lp.writer.lastDuration, lp.inFlight = true, 10*time.Millisecond, 3
		end := func(ref string) {
			lp.results <- attemptResult{delivery: &delivery{ref: ref, maySend: true}, unsentErr: errTest}
		}
		time.AfterFunc(4*time.Millisecond, func() { end("a") })
		began := time.Now()
		if lp.batchResults(); lp.inFlight != 2 || time.Since(began) != lp.writer.lastDuration {
			t.Errorf("%d are under way after %v; want that it has waited %v for them, and taken in one", lp.inFlight, time.Since(began), lp.writer.lastDuration)
		}
		end("b")
		end("c")
		began = time.Now()
		if lp.batchResults(); lp.inFlight != 0 || time.Since(began) != 0 {
			t.Errorf("%d are under way after %v; want none, at once", lp.inFlight, time.Since(began))
		}
	})
}

// The webhooks of one receiver share one limit, even with different urls.
func TestWebhooksOfOneReceiverShareALimit(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	var at, most atomic.Int64
	rec := newReceiver(t, func(_ http.ResponseWriter, q *http.Request) {
		if n := at.Add(1); n > most.Load() {
			most.Store(n)
		}
		_ = fence.Wait(q.Context(), 5*time.Millisecond) // simulates a slow receiver
		at.Add(-1)
	})
	r.publish(0, 20)
	for i := range 3 {
		r.hold(fmt.Sprint("w", i), fmt.Sprintf("%s/%d", rec.URL, i), `, "host_limit": {"concurrency": 2}`)
	}
	for i := range 3 {
		r.awaitSettled(fmt.Sprint("w", i), 19)
	}
	for id, n := range rec.counts() {
		if n != 3 {
			t.Errorf("%s came %d times; want once to each", id, n)
		}
	}
	if n := most.Load(); n > 2 {
		t.Errorf("%d requests at a time", n)
	}
}

// While another webhook of the node is starting, a webhook sends only one event. It continues when the other has
// started, or after maxYield.
func TestStartingWebhooksGoFirst(t *testing.T) {
	for name, release := range map[string]func(lp *loop, now *time.Time){
		"the other has started": func(lp *loop, _ *time.Time) { lp.gate.exit(); <-lp.admission.gateOpened() },
		"maxYield has passed":   func(_ *loop, now *time.Time) { *now = now.Add(maxYield) },
	} {
		s, now := senderTo(t, "http://127.0.0.1:1", ""), time.Now()
		lp := newLoop(&scope{ctx: t.Context(), Runner: New(kindenv.New(kindenv.Offline())), spec: s.spec}, s.client.NewReservedSlots())
		lp.admission.startup.yieldDeadline = now.Add(maxYield)
		lp.gate.enter()
		for i, ref := range []string{"a", "b"} {
			lp.lane.queue = append(lp.lane.queue, &delivery{ref: ref})
			if _, wake := lp.admission.admit(lp.lane, now); len(lp.lane.active) != 1 || !wake.Equal(now.Add(maxYield)) {
				t.Fatalf("%s: %d of %d deliveries are begun while another webhook starts; it wakes in %v", name, len(lp.lane.active), i+1, wake.Sub(now))
			}
		}
		release(lp, &now)
		if lp.admission.admit(lp.lane, now); len(lp.lane.active) != 2 {
			t.Errorf("%s: %d deliveries are begun; want 2", name, len(lp.lane.active))
		}
	}
}

func refusal(status int) outcome { return outcome{effect: refused, status: status, err: errTest} }

// Only failures of the endpoint open the breaker.
func TestRejectedEventsLeaveTheBreakerClosed(t *testing.T) {
	for _, test := range []struct {
		outcome   outcome
		templated bool
		opens     bool
	}{
		{outcome: refusal(400)},
		{outcome: refusal(403)},
		{outcome: refusal(409)},
		{outcome: refusal(422)},
		{outcome: refusal(429)},
		{outcome: outcome{effect: refused, status: 200, err: errTest}},
		{outcome: outcome{effect: unsendable, err: errTest}},
		{outcome: refusal(404), templated: true},
		{outcome: refusal(404), opens: true},
		{outcome: outcome{effect: refused, status: 503, err: errTest}, opens: true},
		{outcome: outcome{effect: inDoubt, err: errTest}, opens: true},
	} {
		b := newLaneFixture(t, func(s *spec) {
			s.Breaker.Failures = 3
			if test.templated {
				s.urlVaries = true
			}
		})
		for _, ref := range b.startReady() {
			b.finish(ref, test.outcome)
		}
		if b.lane.throttle.isOpen() != test.opens {
			t.Errorf("after three times %+v the breaker is %s", test, b.lane.throttle.breakerState(b.now))
		}
	}
}

// Rejected events don't count towards the limit of waiting events, also for the next holder.
func TestManyRejectedEventsHoldUpNoOthers(t *testing.T) {
	for status, full := range map[int]bool{400: false, 503: true} {
		b := newLaneFixture(t, sequential)
		for i := range maxUnsettled {
			b.lane.putEntry(&delivery{ref: eventID(i)}, waitingDir, entry{Status: status})
		}
		for len(b.lane.changes) > 0 {
			b.commit()
		}
		before := b.lane.isFull()
		if b.failOver(); before != full || b.lane.isFull() != full {
			t.Errorf("with %d events that got %d, full is %t, and %t for the next holder", maxUnsettled, status, before, b.lane.isFull())
		}
	}
}

// An open breaker is probed with a new event, and a rejection of that one closes it.
func TestANewEventProbesTheBreaker(t *testing.T) {
	b := newLaneFixture(t, func(s *spec) { s.Breaker.Failures = 3 })
	failed := b.startReady()
	for _, ref := range failed {
		b.finish(ref, outcome{effect: refused, status: 500, err: errTest})
	}
	b.now = b.now.Add(time.Minute)
	probe := b.startReady()
	if len(probe) != 1 || slices.Contains(failed, probe[0]) {
		t.Fatalf("%v probes the breaker, after %v have failed", probe, failed)
	}
	if b.finish(probe[0], refusal(400)); b.lane.throttle.isOpen() {
		t.Error("the breaker stays open, although the endpoint answers")
	}
}

// A 429 delays the event without using up its attempts, with or without Retry-After.
func TestTooManyRequestsIsPacing(t *testing.T) {
	for retryAfter, want := range map[time.Duration]time.Duration{1500 * time.Millisecond: 1500 * time.Millisecond, 0: minThrottleDelay} {
		b := newLaneFixture(t, sequential)
		for round := range 20 {
			ref := b.startReady()[0]
			b.finish(ref, outcome{effect: refused, status: 429, retryAfter: retryAfter, err: errTest})
			dir, e := b.entry(ref)
			if round == 0 && (e.Next.Sub(b.now) != want || b.lane.throttle.failures > 0) || dir != waitingDir || e.Attempt != 0 || ref != b.ref(0) {
				t.Fatalf("after 429 number %d, %s is in %q after %d attempts, for %v", round+1, ref, dir, e.Attempt, e.Next.Sub(b.now))
			}
			if early := b.startReady(); len(early) > 0 {
				t.Fatalf("%v was sent during the pause", early)
			}
			b.now = e.Next
		}
		if b.lane.throttle.failures == 0 || b.lane.throttle.isOpen() {
			t.Errorf("after half a minute of 429: %d failures, breaker %s", b.lane.throttle.failures, b.lane.throttle.breakerState(b.now))
		}
	}
}

// No resend comes before its step of the schedule: not the first, not after a probe, and not because another event was
// delivered.
func TestEveryResendWaits(t *testing.T) {
	const step = 4 * time.Second
	for name, fail := range map[string]func(b *laneFixture, ref string){
		"503": func(b *laneFixture, ref string) { b.finish(ref, outcome{effect: refused, status: 503, err: errTest}) },
		"400": func(b *laneFixture, ref string) { b.finish(ref, refusal(400)) },
		"probe": func(b *laneFixture, ref string) {
			b.finish(ref, outcome{effect: inDoubt, err: errTest})
			b.lane.finishProbe(b.lane.popNext(b.now), probeUnseen, nil, b.now)
		},
	} {
		b := newLaneFixture(t, func(s *spec) {
			s.Concurrency, s.InDoubt, s.Retry.Jitter, s.Retry.Schedule[0] = 2, doubtProbe, 0, cluster.Duration(step)
		})
		refs := b.startReady()
		fail(b, refs[0])
		b.finish(refs[1], outcome{effect: delivered, status: 200})
		if got := b.lane.unsettled[refs[0]].dueAt.Sub(b.now); got != step {
			t.Errorf("%s: it is sent again after %v; want %v", name, got, step)
		}
	}
}

// A rejected event is not used to try the endpoint.
func TestRejectedEventKeepsItsSchedule(t *testing.T) {
	b := newLaneFixture(t, func(s *spec) { s.Concurrency, s.Retry.Schedule[0] = 2, cluster.Duration(10*time.Hour) })
	refs := b.startReady()
	b.lane.queue = nil
	b.finish(refs[0], refusal(400))
	b.finish(refs[1], outcome{effect: notSent, err: errTest})
	b.lane.unsettled[refs[1]].dueAt = b.now.Add(20 * time.Hour)
	b.now = b.now.Add(time.Hour)
	if tried := b.startReady(); !slices.Equal(tried, refs[1:]) {
		t.Fatalf("%v was tried; want %v", tried, refs[1:])
	}
	b.finish(refs[1], outcome{effect: delivered, status: 200})
	b.now = b.now.Add(time.Hour)
	if tried := b.startReady(); len(tried) > 0 {
		t.Errorf("%v was sent before its time", tried)
	}
}
