package webhook

import (
	"slices"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources"
)

func refusal(status int) outcome { return outcome{verdict: refused, status: status, err: errTest} }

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
		{outcome: outcome{verdict: refused, status: 200, err: errTest}},
		{outcome: outcome{verdict: unsendable, err: errTest}},
		{outcome: refusal(404), templated: true},
		{outcome: refusal(404), opens: true},
		{outcome: outcome{verdict: refused, status: 503, err: errTest}, opens: true},
		{outcome: outcome{verdict: inDoubt, err: errTest}, opens: true},
	} {
		b := newLaneFixture(t, func(s *spec) {
			s.Breaker.Failures = 3
			if test.templated {
				s.urlTemplate = resources.Template[exprEnv]{}
			}
		})
		for _, ref := range b.startReady() {
			b.finish(ref, test.outcome)
		}
		if b.lane.pacer.isOpen() != test.opens {
			t.Errorf("after three times %+v the breaker is %s", test, b.lane.pacer.breakerState(b.now))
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
		b.finish(ref, outcome{verdict: refused, status: 500, err: errTest})
	}
	b.now = b.now.Add(time.Minute)
	probe := b.startReady()
	if len(probe) != 1 || slices.Contains(failed, probe[0]) {
		t.Fatalf("%v probes the breaker, after %v have failed", probe, failed)
	}
	if b.finish(probe[0], refusal(400)); b.lane.pacer.isOpen() {
		t.Error("the breaker stays open, although the endpoint answers")
	}
}

// A 429 delays the event without using up its attempts, with or without Retry-After.
func TestTooManyRequestsIsPacing(t *testing.T) {
	for retryAfter, want := range map[time.Duration]time.Duration{1500 * time.Millisecond: 1500 * time.Millisecond, 0: minThrottleDelay} {
		b := newLaneFixture(t, sequential)
		for round := range 20 {
			ref := b.startReady()[0]
			b.finish(ref, outcome{verdict: refused, status: 429, retryAfter: retryAfter, err: errTest})
			dir, e := b.entry(ref)
			if round == 0 && (e.Next.Sub(b.now) != want || b.lane.pacer.failures > 0) || dir != waitingDir || e.Attempt != 0 || ref != b.ref(0) {
				t.Fatalf("after 429 number %d, %s is in %q after %d attempts, for %v", round+1, ref, dir, e.Attempt, e.Next.Sub(b.now))
			}
			if early := b.startReady(); len(early) > 0 {
				t.Fatalf("%v was sent during the pause", early)
			}
			b.now = e.Next
		}
		if b.lane.pacer.failures == 0 || b.lane.pacer.isOpen() {
			t.Errorf("after half a minute of 429: %d failures, breaker %s", b.lane.pacer.failures, b.lane.pacer.breakerState(b.now))
		}
	}
}

// No resend comes before its step of the schedule: not the first, not after a probe, and not because another event was
// delivered.
func TestEveryResendWaits(t *testing.T) {
	const step = 4 * time.Second
	for name, fail := range map[string]func(b *laneFixture, ref string){
		"503": func(b *laneFixture, ref string) { b.finish(ref, outcome{verdict: refused, status: 503, err: errTest}) },
		"400": func(b *laneFixture, ref string) { b.finish(ref, refusal(400)) },
		"probe": func(b *laneFixture, ref string) {
			b.finish(ref, outcome{verdict: inDoubt, err: errTest})
			b.lane.finishProbe(b.lane.popNext(b.now), probeUnseen, nil, b.now)
		},
	} {
		b := newLaneFixture(t, func(s *spec) {
			s.Concurrency, s.InDoubt, s.Retry.Jitter, s.Retry.Schedule[0] = 2, doubtProbe, 0, cluster.Duration(step)
		})
		refs := b.startReady()
		fail(b, refs[0])
		b.finish(refs[1], outcome{verdict: delivered, status: 200})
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
	b.finish(refs[1], outcome{verdict: notSent, err: errTest})
	b.lane.unsettled[refs[1]].dueAt = b.now.Add(20 * time.Hour)
	b.now = b.now.Add(time.Hour)
	if tried := b.startReady(); !slices.Equal(tried, refs[1:]) {
		t.Fatalf("%v was tried; want %v", tried, refs[1:])
	}
	b.finish(refs[1], outcome{verdict: delivered, status: 200})
	b.now = b.now.Add(time.Hour)
	if tried := b.startReady(); len(tried) > 0 {
		t.Errorf("%v was sent before its time", tried)
	}
}
