package webhook

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/state"
)

// mustApply applies and commits an operator request, and returns the number of events affected.
func (b *laneFixture) mustApply(a Ask) int {
	b.t.Helper()
	n, err := b.lane.applyAsk(a, nil, b.now)
	if err != nil {
		b.t.Fatal(err)
	}
	for len(b.lane.changes) > 0 {
		b.commit()
	}
	return n
}

// Operators can replay events that are in doubt, dead, waiting or delivered, and drop events. A replay from a position
// skips events whose delivery is in progress.
func TestOperatorsDecide(t *testing.T) {
	b := newLaneFixture(t, sequential)
	doubted, dead, taken := b.ref(0), b.ref(1), b.ref(2)
	b.finish(b.startReady()[0], outcome{effect: inDoubt, err: errTest})
	b.finish(b.startReady()[0], outcome{effect: refused, status: 400, err: errTest})
	b.finish(b.startReady()[0], outcome{effect: delivered, status: 200})
	b.lane.queue = nil

	for _, ref := range []string{doubted, dead, taken} {
		b.mustApply(Ask{Do: Replay, Event: ref})
		if dir, _ := b.entry(ref); dir != waitingDir {
			t.Errorf("%s is in %q after it was to be replayed", ref, dir)
		}
		if refs := b.startReady(); len(refs) != 1 || refs[0] != ref {
			t.Fatalf("%v was sent; want %s", refs, ref)
		}
		b.finish(ref, outcome{effect: inDoubt, err: errTest})
	}
	b.mustApply(Ask{Do: Drop, Event: doubted})
	if n := b.mustApply(Ask{Do: Drop, All: InDoubt}); n != 2 || b.lane.numInDoubt != 0 || len(b.lane.unsettled) != 0 {
		t.Errorf("%d were dropped, %d are in doubt, and this is on record: %s", n, b.lane.numInDoubt, b.ledger)
	}
	for _, wrong := range []Ask{
		{},
		{Do: Drop},
		{Do: "stop", Event: dead},
		{Do: Replay, All: Sending},
		{Do: Drop, Event: doubted},
		{Do: Replay, Event: "o-1"},
		{Do: Replay, After: &events.Position{Rev: b.lane.position.Rev + 1}},
	} {
		if _, err := b.lane.applyAsk(wrong, nil, b.now); err == nil {
			t.Errorf("%+v was done", wrong)
		}
	}
	b.mustApply(Ask{Do: Replay, Event: dead})
	b.mustApply(Ask{Do: Replay, After: &events.Position{}})
	if !b.lane.needsSeek || b.lane.position != (events.Position{}) {
		t.Error("the log is not to be read again")
	}
	b.lane.enqueue(b.log[1], "", b.now)
	b.lane.enqueue(b.log[2], "", b.now)
	if n := len(b.lane.queue); n != 1 {
		t.Errorf("%d are queued; one of the two waits already", n)
	}
}

// Replaying or dropping all waiting events respects the order within each key.
func TestOperatorsDecideAboutAllThatWaits(t *testing.T) {
	b := newLaneFixture(t, func(s *spec) { s.Ordering = orderKey; s.Breaker.Failures = 0 })
	for _, ref := range b.startReady() {
		b.finish(ref, outcome{effect: refused, status: 503, err: errTest})
	}
	b.startReady() // the events behind them are dequeued, and wait
	lines := len(b.lane.byKey)
	if n := b.mustApply(Ask{Do: Replay, All: Waiting}); n != lines {
		t.Errorf("%d are replayed; want the first of each of %d keys", n, lines)
	}
	if refs := b.startReady(); len(refs) != lines {
		t.Errorf("%v are sent; want one of each of %d keys", refs, lines)
	}
	waiting := len(b.lane.unsettled)
	if n := b.mustApply(Ask{Do: Drop, All: Waiting}); n != 0 {
		t.Errorf("%d of %d were dropped, though the first of each key is being sent", n, waiting)
	}
	for ref := range b.lane.active {
		b.finish(ref, outcome{effect: refused, status: 503, err: errTest})
	}
	if n := b.mustApply(Ask{Do: Drop, All: Waiting}); n != waiting || len(b.lane.unsettled) != 0 || len(b.lane.byKey) != 0 {
		t.Errorf("%d of %d were dropped; %d lines are left", n, waiting, len(b.lane.byKey))
	}
}

// An operator request is applied once, even across a failover, and its result is stored.
func TestOperatorRequestsAreAppliedOnce(t *testing.T) {
	b := newLaneFixture(t, sequential)
	ref := b.startReady()[0]
	b.finish(ref, outcome{effect: inDoubt, err: errTest})
	ask := func(rev int64, a Ask) askResult {
		err := b.lane.handleAsk(state.Ask{Name: "x", Value: mustMarshal(a), Rev: rev}, lookup{}, b.now)
		b.commit()
		var c cursor
		if err := json.Unmarshal(b.ledger[cursorName], &c); err != nil {
			t.Fatal(err)
		}
		last := c.Answers[len(c.Answers)-1]
		if (err == nil) != (last.Error == "") {
			t.Errorf("the answer on record is %+v; it was %v", last, err)
		}
		return last
	}
	if got := ask(7, Ask{Do: Drop, Event: ref}); got != (askResult{Rev: 7, Events: 1}) {
		t.Errorf("answered %+v", got)
	}
	b.failOver()
	if got := ask(7, Ask{Do: Drop, Event: ref}); got != (askResult{Rev: 7, Events: 1}) {
		t.Errorf("the next holder did it again: %+v", got)
	}
	for rev := range int64(2 * maxAskResults) {
		if got := ask(100+rev, Ask{Do: Drop, Event: ref}); got.Rev != 100+rev || !strings.Contains(got.Error, "neither in doubt") {
			t.Errorf("an impossible request returned %+v", got)
		}
	}
	if n := len(b.lane.askResults); n != maxAskResults {
		t.Errorf("%d answers are kept", n)
	}
}

// Recent failed attempts are stored in entries of their own, with the response. A successful attempt writes only the
// cursor.
func TestLastAttemptsAreOnRecord(t *testing.T) {
	b := newLaneFixture(t, func(s *spec) { sequential(s); s.Breaker.Failures, s.Retry.OnStatus = 0, nil })
	for i := range maxRecentFailures + 3 {
		if i == maxRecentFailures+1 {
			b.failOver()
			b.faultFree = true
		}
		b.lane.queue = nil
		b.lane.enqueue(b.log[i], "", b.now)
		b.finish(b.startReady()[0], outcome{effect: refused, status: 404, err: fmt.Errorf("no %d", i), body: fmt.Sprintf("sorry, %d", i)})
		b.now = b.now.Add(time.Second)
	}
	before := len(b.ledger)
	b.lane.enqueue(b.log[20], "", b.now)
	taken := b.startReady()[0]
	b.finish(taken, outcome{effect: delivered, status: 200})
	if len(b.ledger) != before {
		t.Errorf("a delivery has left %d more entries", len(b.ledger)-before)
	}
	found := b.readLedger()
	d := newDeliveries(found)
	if len(d.Attempts) != maxRecentFailures+1 || d.Attempts[0].Event != taken || d.Attempts[0].Error != "" {
		t.Fatalf("%d attempts are on record, the last %+v", len(d.Attempts), d.Attempts[0])
	}
	for i, a := range d.Attempts[1:] {
		if want := fmt.Sprintf("no %d", maxRecentFailures+2-i); a.Error != want || a.Status != 404 || a.Response != "sorry, "+a.Error[3:] {
			t.Errorf("attempt %d is %s, %d, answered with %q; want %s", i, a.Error, a.Status, a.Response, want)
		}
	}
	if b.lane.lastErr.Error() != fmt.Sprintf("no %d", maxRecentFailures+2) {
		t.Errorf("the last trouble is %q", b.lane.lastErr)
	}
}

// The substitute time of an event without one is the same in every attempt, under every holder, and after a replay.
func TestTimeOfAnEventStaysTheSame(t *testing.T) {
	b := newLaneFixture(t, func(s *spec) { sequential(s); s.Delivery = modeAtLeast; s.Breaker.Failures = 0 })
	b.lane.queue = b.lane.queue[:1]
	ref := b.startReady()[0]
	first := b.lane.active[ref].firstAttemptAt
	if !first.Equal(b.now.Truncate(time.Millisecond)) {
		t.Fatalf("first sent at %v; it is %v", first, b.now)
	}
	check := func(when string) {
		t.Helper()
		b.faultFree = true
		b.now = b.now.Add(100 * time.Hour)
		b.lane.queue = nil
		if again := b.startReady(); len(again) != 1 || again[0] != ref || !b.lane.active[ref].firstAttemptAt.Equal(first) {
			t.Fatalf("%s: %v is sent, first %v; want %v", when, again, b.lane.active[ref].firstAttemptAt, first)
		}
	}
	b.finish(ref, outcome{effect: refused, status: 503, err: errTest})
	check("after a refusal")
	b.failOver() // the attempt has no outcome
	check("after a crash")
	b.finish(ref, outcome{effect: refused, status: 503, err: errTest})
	b.failOver()
	check("after a move")
	b.finish(ref, outcome{effect: refused, status: 404, err: errTest})
	b.failOver()
	b.mustApply(Ask{Do: Replay, All: Dead})
	check("after it was dead")
}
