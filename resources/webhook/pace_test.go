package webhook

import (
	"slices"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources"
)

func answer4xx(status int) outcome { return outcome{verdict: refused, status: status, err: errTest} }

// Only failures of the endpoint open the breaker.
func TestRejectedEventsLeaveTheBreakerClosed(t *testing.T) {
	for _, test := range []struct {
		outcome   outcome
		templated bool
		opens     bool
	}{
		{outcome: answer4xx(400)},
		{outcome: answer4xx(403)},
		{outcome: answer4xx(409)},
		{outcome: answer4xx(422)},
		{outcome: answer4xx(429)},
		{outcome: outcome{verdict: refused, status: 200, err: errTest}},
		{outcome: outcome{verdict: unfit, err: errTest}},
		{outcome: answer4xx(404), templated: true},
		{outcome: answer4xx(404), opens: true},
		{outcome: outcome{verdict: refused, status: 503, err: errTest}, opens: true},
		{outcome: outcome{verdict: inDoubt, err: errTest}, opens: true},
	} {
		b := newBench(t, func(s *spec) {
			if s.Breaker.Failures = 3; test.templated {
				s.urlTemplate = resources.Template[terms]{}
			}
		})
		for _, ref := range b.begins() {
			b.ends(ref, test.outcome)
		}
		if b.lane.pace.open() != test.opens {
			t.Errorf("after three times %+v the breaker is %s", test, b.lane.pace.state(b.now))
		}
	}
}

// Rejected events don't count towards the limit of waiting events, also for the next holder.
func TestManyRejectedEventsHoldUpNoOthers(t *testing.T) {
	for status, full := range map[int]bool{400: false, 503: true} {
		b := newBench(t, alone)
		for i := range maxKept {
			b.lane.put(&delivery{ref: eventID(i)}, waitingDir, entry{Status: status})
		}
		for len(b.lane.changes) > 0 {
			b.record()
		}
		before := b.lane.full()
		if b.holdAgain(); before != full || b.lane.full() != full {
			t.Errorf("with %d events that got %d, full is %t, and %t for the next holder", maxKept, status, before, b.lane.full())
		}
	}
}

// An open breaker is probed with a new event, and a rejection of that one closes it.
func TestANewEventProbesTheBreaker(t *testing.T) {
	b := newBench(t, func(s *spec) { s.Breaker.Failures = 3 })
	failed := b.begins()
	for _, ref := range failed {
		b.ends(ref, outcome{verdict: refused, status: 500, err: errTest})
	}
	b.now = b.now.Add(time.Minute)
	probe := b.begins()
	if len(probe) != 1 || slices.Contains(failed, probe[0]) {
		t.Fatalf("%v probes the breaker, after %v have failed", probe, failed)
	}
	if b.ends(probe[0], answer4xx(400)); b.lane.pace.open() {
		t.Error("the breaker stays open, although the endpoint answers")
	}
}

// A 429 delays the event without using up its attempts, with or without Retry-After.
func TestTooManyRequestsIsPacing(t *testing.T) {
	for retryAfter, want := range map[time.Duration]time.Duration{1500 * time.Millisecond: 1500 * time.Millisecond, 0: minThrottlePause} {
		b := newBench(t, alone)
		for round := range 20 {
			ref := b.begins()[0]
			b.ends(ref, outcome{verdict: refused, status: 429, retryAfter: retryAfter, err: errTest})
			dir, e := b.entry(ref)
			if round == 0 && (e.Next.Sub(b.now) != want || b.lane.pace.failures > 0) || dir != waitingDir || e.Attempt != 0 || ref != b.ref(0) {
				t.Fatalf("after 429 number %d, %s is in %q after %d attempts, for %v", round+1, ref, dir, e.Attempt, e.Next.Sub(b.now))
			}
			if early := b.begins(); len(early) > 0 {
				t.Fatalf("%v was sent during the pause", early)
			}
			b.now = e.Next
		}
		if b.lane.pace.failures == 0 || b.lane.pace.open() {
			t.Errorf("after half a minute of 429: %d failures, breaker %s", b.lane.pace.failures, b.lane.pace.state(b.now))
		}
	}
}

// No resend comes before its step of the schedule: not the first, not after a probe, and not because another event was
// delivered.
func TestEveryResendWaits(t *testing.T) {
	const step = 4 * time.Second
	for name, fail := range map[string]func(b *bench, ref string){
		"503": func(b *bench, ref string) { b.ends(ref, outcome{verdict: refused, status: 503, err: errTest}) },
		"400": func(b *bench, ref string) { b.ends(ref, answer4xx(400)) },
		"probe": func(b *bench, ref string) {
			b.ends(ref, outcome{verdict: inDoubt, err: errTest})
			b.lane.probed(b.lane.next(b.now), unseen, nil, b.now)
		},
	} {
		b := newBench(t, func(s *spec) {
			s.Concurrency, s.InDoubt, s.Retry.Jitter, s.Retry.Schedule[0] = 2, doubtProbe, 0, cluster.Duration(step)
		})
		refs := b.begins()
		fail(b, refs[0])
		b.ends(refs[1], outcome{verdict: delivered, status: 200})
		if got := b.lane.kept[refs[0]].due.Sub(b.now); got != step {
			t.Errorf("%s: it is sent again after %v; want %v", name, got, step)
		}
	}
}

// A rejected event is not used to try the endpoint.
func TestRejectedEventKeepsItsSchedule(t *testing.T) {
	b := newBench(t, func(s *spec) { s.Concurrency, s.Retry.Schedule[0] = 2, cluster.Duration(10*time.Hour) })
	refs := b.begins()
	b.lane.queue = nil
	b.ends(refs[0], answer4xx(400))
	b.ends(refs[1], outcome{verdict: notSent, err: errTest})
	b.lane.kept[refs[1]].due = b.now.Add(20 * time.Hour)
	b.now = b.now.Add(time.Hour)
	if tried := b.begins(); !slices.Equal(tried, refs[1:]) {
		t.Fatalf("%v was tried; want %v", tried, refs[1:])
	}
	b.ends(refs[1], outcome{verdict: delivered, status: 200})
	b.now = b.now.Add(time.Hour)
	if tried := b.begins(); len(tried) > 0 {
		t.Errorf("%v was sent before its time", tried)
	}
}
