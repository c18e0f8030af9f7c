package webhook

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/metrics"
)

// The next state of an event follows from the outcome, the delivery mode and the in_doubt policy.
func TestAttemptStateTransitions(t *testing.T) {
	status := func(n int) outcome {
		return outcome{effect: refused, status: n, err: fmt.Errorf("the receiver answered %d", n)}
	}
	abort := status(500)
	abort.directive = directiveAbort
	lost := outcome{effect: inDoubt, err: errTest}
	for _, c := range []struct {
		mode, policy string
		outcome      outcome
		dir, fate    string
	}{
		{modeOnce, doubtHold, outcome{effect: delivered, status: 200}, "", metrics.FateDelivered},
		{modeOnce, doubtHold, outcome{effect: notSent, err: errTest}, waitingDir, metrics.FateWaiting},
		{modeOnce, doubtHold, status(503), deadDir, metrics.FateDead},
		{modeOnce, doubtHold, lost, doubtDir, metrics.FateInDoubt},
		{modeOnce, doubtRetry, lost, doubtDir, metrics.FateInDoubt},
		{modeOnce, doubtDrop, lost, "", metrics.FateDropped},
		{modeEffectively, doubtHold, status(503), waitingDir, metrics.FateWaiting},
		{modeEffectively, doubtHold, status(401), waitingDir, metrics.FateWaiting},
		{modeEffectively, doubtHold, status(400), waitingDir, metrics.FateWaiting},
		{modeEffectively, doubtHold, status(404), waitingDir, metrics.FateWaiting},
		{modeEffectively, doubtHold, status(302), waitingDir, metrics.FateWaiting},
		{modeEffectively, doubtHold, status(101), waitingDir, metrics.FateWaiting},
		{modeEffectively, doubtHold, status(410), deadDir, metrics.FateDead},
		{modeEffectively, doubtHold, abort, deadDir, metrics.FateDead},
		{modeEffectively, doubtHold, lost, doubtDir, metrics.FateInDoubt},
		{modeEffectively, doubtRetry, lost, waitingDir, metrics.FateWaiting},
		{modeEffectively, doubtProbe, lost, doubtDir, metrics.FateInDoubt},
		{modeEffectively, doubtHold, outcome{effect: unsendable, err: errTest}, deadDir, metrics.FateDead},
		{modeAtLeast, doubtHold, lost, waitingDir, metrics.FateWaiting},
		{modeAtLeast, doubtHold, status(503), waitingDir, metrics.FateWaiting},
	} {
		b := newLaneFixture(t, func(s *spec) { sequential(s); s.Delivery, s.InDoubt = c.mode, c.policy })
		ref := b.startReady()[0]
		b.finish(ref, c.outcome)
		dir, e := b.entry(ref)
		if dir != c.dir || b.fates[ref] != c.fate {
			t.Errorf("%s, %s, %+v: is in %q, %s; want %q, %s", c.mode, c.policy, c.outcome, dir, b.fates[ref], c.dir, c.fate)
		}
		if dir != "" && !strings.Contains(e.Reason, c.outcome.err.Error()) {
			t.Errorf("%s, %s, %+v: the reason on record is %q", c.mode, c.policy, c.outcome, e.Reason)
		}
	}
}

// Attempts follow the schedule, then the event is dead.
func TestScheduleIsFollowed(t *testing.T) {
	b := newLaneFixture(t, func(s *spec) {
		sequential(s)
		s.Retry.Schedule = []cluster.Duration{cluster.Duration(time.Minute), cluster.Duration(time.Hour)}
		s.Breaker.Failures = 0
	})
	b.lane.queue = b.lane.queue[:1]
	failure := outcome{effect: refused, status: 500, err: errTest}
	for _, pause := range []time.Duration{time.Minute, time.Hour} {
		ref := b.startReady()[0]
		b.finish(ref, failure)
		_, e := b.entry(ref)
		if got := e.Next.Sub(b.now); got < pause*8/10 || got > pause*12/10 {
			t.Errorf("tried again after %v; want %v, give or take a fifth", got, pause)
		}
		b.now = e.Next.Add(-time.Millisecond)
		if early := b.startReady(); len(early) > 0 {
			t.Error("tried again before its time")
		}
		b.now = e.Next
	}
	ref := b.startReady()[0]
	b.finish(ref, failure)
	if dir, e := b.entry(ref); dir != deadDir || e.Attempt != 3 {
		t.Errorf("after three attempts it is in %q with %d", dir, e.Attempt)
	}
}

// Retry-After pauses all requests of the webhook, not only the one event.
func TestRetryAfterSlowsTheLane(t *testing.T) {
	b := newLaneFixture(t, sequential)
	ref := b.startReady()[0]
	b.finish(ref, outcome{effect: refused, status: 429, retryAfter: time.Hour, err: errTest})
	b.now = b.now.Add(time.Hour - time.Second)
	if refs := b.startReady(); len(refs) > 0 {
		t.Errorf("%v was sent before the hour was over", refs)
	}
	b.now = b.now.Add(time.Second)
	if refs := b.startReady(); len(refs) != 1 || refs[0] != ref {
		t.Errorf("after the hour %v was sent; want %s, which is due", refs, ref)
	}
}

// After consecutive failures the breaker opens, then allows one attempt at a time, and closes after a delivery. A 404
// counts even if it makes a dead letter, because proxies return it during a deploy.
func TestBreaker(t *testing.T) {
	b := newLaneFixture(t, func(s *spec) {
		s.Breaker.Failures, s.Retry.Schedule[0], s.Retry.OnStatus = 3, cluster.Duration(24*time.Hour), specs.StatusesOf("5xx")
	})
	for i, ref := range b.startReady() {
		b.finish(ref, []outcome{
			{effect: notSent, err: errTest}, {effect: refused, status: 404, err: errTest}, {effect: refused, status: 503, err: errTest},
		}[i])
	}
	if refs := b.startReady(); len(refs) > 0 || b.lane.throttle.breakerState(b.now) != metrics.BreakerOpen {
		t.Errorf("%v was sent while the breaker was open; it is %s", refs, b.lane.throttle.breakerState(b.now))
	}
	b.now = b.now.Add(30 * time.Second)
	refs := b.startReady()
	if len(refs) != 1 || len(b.startReady()) > 0 {
		t.Fatalf("%v and more were sent to try it; want one", refs)
	}
	before := b.lane.throttle.breakerState(b.now)
	b.finish(refs[0], outcome{effect: delivered, status: 200})
	if after := b.lane.throttle.breakerState(b.now); before != metrics.BreakerTrying || after != metrics.BreakerClosed {
		t.Errorf("the breaker is %s while it lets one through, and %s after that", before, after)
	}
	if refs := b.startReady(); len(refs) != 3 {
		t.Errorf("%v was sent after the breaker had closed; want three at a time", refs)
	}
}

// Attempts start no faster than the rate limit.
func TestRateLimit(t *testing.T) {
	b := newLaneFixture(t, func(s *spec) { s.Concurrency, s.RateLimit = 100, rateSpec{specs.Rate{N: 2, Per: time.Second}, 3} })
	if refs := b.startReady(); len(refs) != 3 {
		t.Errorf("%d began at once; want the burst of 3", len(refs))
	}
	b.now = b.now.Add(time.Second)
	if refs := b.startReady(); len(refs) != 2 {
		t.Errorf("%d began in the next second; want 2", len(refs))
	}
	_, wake := b.admit()
	if pause := wake.Sub(b.now); pause < 400*time.Millisecond || pause > 600*time.Millisecond {
		t.Errorf("the next one may begin in %v; want half a second", pause)
	}
}

// A disabled webhook sends nothing and loses nothing, under any holder. When its spec is put again, waiting events are
// sent immediately.
func TestDisabledWebhookKeepsEverything(t *testing.T) {
	b := newLaneFixture(t, sequential)
	ref := b.startReady()[0]
	b.finish(ref, outcome{effect: refused, status: 410, directive: directiveDisable, err: errTest})
	b.failOver()
	b.faultFree = true
	if b.lane.disabled == nil || b.lane.wantsEvents() || len(b.startReady()) > 0 {
		t.Fatal("the next holder goes on")
	}
	if dir, _ := b.entry(ref); dir != waitingDir {
		t.Errorf("the event is in %q; want waiting", dir)
	}
	b.specRev++
	b.failOver()
	b.commit()
	if refs := b.startReady(); len(refs) != 1 || refs[0] != ref {
		t.Errorf("%v was sent after the spec was put again; want %s", refs, ref)
	}
	b.failOver()
	if b.lane.disabled != nil || b.lane.cursorDirty && b.lane.throttle.failingSince != (time.Time{}) {
		t.Error("the holder after that knows nothing of it")
	}
}

// A webhook is disabled when it has failed for long enough, even across a change of holder.
func TestFailingForLongDisables(t *testing.T) {
	b := newLaneFixture(t, func(s *spec) {
		sequential(s)
		s.Disable.FailingFor = cluster.Duration(time.Hour)
		s.Breaker.Failures = 0
	})
	b.finish(b.startReady()[0], outcome{effect: notSent, err: errTest})
	b.failOver()
	b.now = b.now.Add(2 * time.Hour)
	b.finish(b.startReady()[0], outcome{effect: notSent, err: errTest})
	if b.lane.disabled == nil {
		t.Error("not disabled after two hours without a delivery; disable.failing_for is one")
	}
}

// Dead letters are deleted when they are too old or too many.
func TestDeadLettersAreForgotten(t *testing.T) {
	b := newLaneFixture(t, func(s *spec) {
		sequential(s)
		s.DeadLetter, s.Retry.OnStatus = deadLetterSpec{Retention: cluster.Duration(time.Hour), Max: 3}, nil
	})
	for range 5 {
		b.finish(b.startReady()[0], outcome{effect: refused, status: 400, err: errTest})
		b.now = b.now.Add(time.Minute)
	}
	next := b.lane.expireDeadLetters(b.now)
	b.commit()
	if dir, _ := b.entry(b.ref(2)); b.lane.deadLetters.count() != 3 || dir != deadDir || b.lane.numEvicted != 2 {
		t.Errorf("%d dead letters are left, and %d to be reported; want the last 3, and 2", b.lane.deadLetters.count(), b.lane.numEvicted)
	}
	b.now = next
	b.lane.expireDeadLetters(b.now)
	b.commit()
	if dir, _ := b.entry(b.ref(2)); b.lane.deadLetters.count() != 2 || dir != "" || b.lane.numEvicted != 2 {
		t.Errorf("%d dead letters are left after an hour; want 2", b.lane.deadLetters.count())
	}
}

// A 403 is about one event, a 401 about all.
func TestOneEventIsForbidden(t *testing.T) {
	for status, want := range map[int]string{403: metrics.BreakerClosed, 401: metrics.BreakerOpen} {
		b := newLaneFixture(t, func(*spec) {})
		b.finish(b.startReady()[0], outcome{effect: refused, status: status, err: errTest})
		if got := b.lane.throttle.breakerState(b.now); got != want {
			t.Errorf("after one %d the breaker is %s; want %s", status, got, want)
		}
	}
}

// During an outage, one event is tried periodically without using up its attempts. After the outage, all events that
// waited because of it are retried soon, spread out. One that fails again follows its schedule.
func TestReceiverRecovers(t *testing.T) {
	b := newLaneFixture(t, func(s *spec) {
		s.Concurrency, s.Breaker.Failures = 10, 100
		s.Retry.Schedule = []cluster.Duration{cluster.Duration(10 * time.Hour), cluster.Duration(10 * time.Hour)}
	})
	away := outcome{effect: notSent, err: errTest}
	refs := b.startReady()
	for _, ref := range refs {
		b.finish(ref, away)
	}
	b.lane.queue = nil
	for range 5 {
		if early := b.startReady(); len(early) > 0 {
			t.Fatalf("%v was tried at once", early)
		}
		b.now = b.now.Add(maxEarlyRetryInterval)
		tried := b.startReady()
		if len(tried) != 1 {
			t.Fatalf("%v was tried; want one", tried)
		}
		b.finish(tried[0], away)
		if dir, e := b.entry(tried[0]); dir != waitingDir || e.Attempt != 1 || e.Next.Before(b.now.Add(time.Hour)) {
			t.Fatalf("after an early retry it is in %q after %d attempts, until %v", dir, e.Attempt, e.Next)
		}
	}
	b.now = b.now.Add(maxEarlyRetryInterval)
	b.finish(b.startReady()[0], outcome{effect: delivered, status: 200})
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
	b.finish(again[0], outcome{effect: refused, status: 409, err: errTest})
	b.finish(again[1], outcome{effect: delivered, status: 200})
	if _, e := b.entry(again[0]); e.Next.Before(b.now.Add(time.Hour)) || b.lane.due[0].dueAt.Before(b.now.Add(time.Hour)) {
		t.Error("an event that fails while others succeed is retried endlessly")
	}
}

// Operator.Retry sends a waiting event immediately, even if the webhook is otherwise healthy.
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

// If there is no event for an early retry, the loop does not spin.
func TestNoEarlyRetryWithoutAnEvent(t *testing.T) {
	b := newLaneFixture(t, func(s *spec) { s.InDoubt = doubtProbe })
	ref := b.startReady()[0]
	for active := range b.lane.active {
		if active != ref {
			b.finish(active, outcome{effect: delivered, status: 200})
		}
	}
	b.lane.queue = nil
	b.finish(ref, outcome{effect: inDoubt, err: errTest})
	b.lane.finishProbe(b.lane.unsettled[ref], probeUnknown, errTest, b.now)
	b.now = b.lane.throttle.earlyRetryAt
	b.lane.due[0].dueAt = b.now.Add(time.Hour)
	if _, wake := b.admit(); !wake.After(b.now) {
		t.Errorf("it is to look again %v from now", wake.Sub(b.now))
	}
}

// The next holder's clock may be an hour ahead or behind. A waiting event is then retried early, or at most one full
// delay later, and an event in doubt stays in doubt.
func TestAnotherClock(t *testing.T) {
	for name, step := range map[string]time.Duration{"ahead": time.Hour, "behind": -time.Hour, "nearly right": time.Second} {
		b := newLaneFixture(t, func(s *spec) {
			s.Concurrency = 2
			s.Retry.Schedule = []cluster.Duration{cluster.Duration(time.Minute)}
			s.Retry.Jitter = 0
		})
		b.lane.queue = b.lane.queue[:2]
		refs := b.startReady()
		b.finish(refs[0], outcome{effect: refused, status: 503, err: errTest})
		b.finish(refs[1], outcome{effect: inDoubt, err: errTest})
		b.now = b.now.Add(step)
		b.failOver()
		wait := map[string]time.Duration{"ahead": 0, "behind": time.Minute, "nearly right": 59 * time.Second}[name]
		if early := b.startReady(); wait > 0 && len(early) > 0 {
			t.Errorf("%s: %v was sent before its time", name, early)
		} else if wait == 0 && len(early) != 1 {
			t.Errorf("%s: %v was sent; want the waiting event", name, early)
		}
		b.now = b.now.Add(wait)
		if due := b.startReady(); wait > 0 && (len(due) != 1 || due[0] != refs[0]) {
			t.Errorf("%s: after %v %v was sent; want %s", name, wait, due, refs[0])
		}
		if dir, _ := b.entry(refs[1]); dir != doubtDir {
			t.Errorf("%s: the event in doubt is in %q", name, dir)
		}
	}
}

// An event that can't be read at present is postponed as often as needed. That uses up no attempts and does not open
// the breaker.
func TestUnavailableLogUsesNoAttempts(t *testing.T) {
	b := newLaneFixture(t, func(s *spec) { sequential(s); s.Retry.Schedule = s.Retry.Schedule[:1]; s.Breaker.Failures = 2 })
	for i := range 10 {
		ref := b.startReady()[0]
		b.lane.postpone(b.lane.active[ref], errTest, b.now)
		b.commit()
		dir, e := b.entry(ref)
		if dir != waitingDir || e.Attempt != 0 || !e.Next.After(b.now) || b.lane.throttle.isOpen() {
			t.Fatalf("after %d times it is in %q after %d attempts, next at %v; the breaker is open: %t", i+1, dir, e.Attempt, e.Next, b.lane.throttle.isOpen())
		}
		b.lane.queue = nil
		b.now = b.now.Add(time.Hour)
	}
	ref := b.startReady()[0]
	b.finish(ref, outcome{effect: delivered, status: 200})
	if dir, _ := b.entry(ref); dir != "" || !b.acked[ref] {
		t.Fatalf("the delivered event is in %q; reported as settled: %t", dir, b.acked[ref])
	}
}

// The next holder tests a receiver immediately if the last one got no answer, and otherwise keeps to the schedule.
func TestNextHolderTestsASilentReceiver(t *testing.T) {
	for want, o := range []outcome{{effect: refused, status: 503, err: errUnseen}, {effect: notSent, err: errUnseen}} {
		b := newLaneFixture(t, sequential)
		b.finish(b.startReady()[0], o)
		b.failOver()
		if refs := b.startReady(); len(refs) != want {
			t.Errorf("after the status %d the next holder sends %v, want %d events", o.status, refs, want)
		}
	}
}
