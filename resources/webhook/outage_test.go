package webhook

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/state"
	"github.com/drm-cluster/drm/test/etcdtest"
)

var (
	timedOut       = outcome{verdict: inDoubt, err: errTest}
	gatewayTimeout = outcome{verdict: inDoubt, status: http.StatusGatewayTimeout, err: errTest}
	success        = outcome{verdict: delivered, status: http.StatusOK}
)

// newDefaultLane returns a fixture with the default spec, changed by change, and no events.
func newDefaultLane(t *testing.T, change func(*spec)) *laneFixture {
	b := newLaneFixture(t, func(s *spec) { *s = defaultSpec(); change(s) })
	b.lane.queue = nil
	return b
}

// addEvent appends an event to the log and to the lane.
func (b *laneFixture) addEvent() {
	e := events.Event{Topic: "t", ID: fmt.Sprint("n", len(b.log)), At: events.Position{Rev: int64(100 + len(b.log))}}
	b.log, b.sent[e.Ref()] = append(b.log, e), &eventTruth{}
	b.lane.enqueue(e, "", b.now)
}

// playBacklog works on an endless backlog for length, or until an event is delivered. Events and checks end with the
// given outcomes after 15 s. It returns the number of attempts.
func (b *laneFixture) playBacklog(length time.Duration, event, check outcome) (attempts int) {
	for end := b.now.Add(length); b.now.Before(end) && (attempts == 0 || event.verdict != delivered); {
		for b.lane.wantsEvents() {
			b.addEvent()
		}
		refs := b.startReady()
		b.now = b.now.Add(15 * time.Second)
		for _, ref := range refs {
			b.finish(ref, event)
		}
		if attempts += len(refs); b.admission.shortage == needsCheck {
			b.lane.pacer.recordCheck(check, b.now)
		}
	}
	return attempts
}

// An outage of four hours costs few events beyond the twelve that open the breaker, and its end is noticed.
func TestLongOutageLeavesFewEventsInDoubt(t *testing.T) {
	const soon = maxEarlyRetryInterval + time.Minute
	for name, test := range map[string]struct {
		event, check, checkAfter outcome
		moves                    bool
		attempts                 int
		recovery                 time.Duration
	}{
		"timeouts":               {timedOut, timedOut, refusal(405), false, 21, soon},
		"504":                    {gatewayTimeout, gatewayTimeout, refusal(204), false, 21, soon},
		"the holder changes":     {timedOut, timedOut, refusal(405), true, 21, soon},
		"gateway answers checks": {gatewayTimeout, refusal(403), refusal(403), false, 30, time.Hour + soon},
		"gateway drops checks":   {timedOut, timedOut, timedOut, false, 21, time.Hour + soon},
		"503 needs no checks":    {refusal(503), timedOut, timedOut, false, 85, soon},
	} {
		b, attempts := newDefaultLane(t, func(*spec) {}), 0
		for range 4 {
			if attempts += b.playBacklog(time.Hour, test.event, test.check); test.moves {
				b.failOver()
			}
		}
		if attempts > test.attempts {
			t.Errorf("%s: %d events were tried; want at most %d", name, attempts, test.attempts)
		}
		if b.playBacklog(test.recovery, success, test.checkAfter); b.lane.pacer.isOpen() {
			t.Errorf("%s: the breaker is still open %v after the outage", name, test.recovery)
		}
	}
}

// A receiver that never answers OPTIONS gets its events again within the length of the outage, and one try.
func TestReceiverWithoutOptionsRecovers(t *testing.T) {
	for length := 2 * time.Minute; length < time.Hour; length += 2 * time.Minute {
		b := newDefaultLane(t, func(*spec) {})
		b.playBacklog(length, timedOut, timedOut)
		if b.playBacklog(length*6/5+time.Minute, success, timedOut); b.lane.pacer.isOpen() {
			t.Errorf("want the breaker closed %v after an outage of that length, got an open one", length)
		}
	}
}

// A webhook that retries events in doubt tests its receiver with them, and a replay doesn't wait for the next try.
func TestChecksAreSkipped(t *testing.T) {
	b := newDefaultLane(t, func(s *spec) { s.Delivery = modeAtLeast })
	if b.playBacklog(time.Hour, timedOut, timedOut); b.lane.pacer.needsCheck(b.now) {
		t.Error("at_least_once waits for a check; want none")
	}
	b = newDefaultLane(t, func(*spec) {})
	b.playBacklog(time.Hour, timedOut, timedOut)
	err := b.lane.handleAsk(state.Ask{Rev: 1, Value: mustMarshal(Ask{Do: Replay, All: InDoubt})}, lookup{}, b.now)
	if refs := b.startReady(); err != nil || len(refs) != 1 {
		t.Errorf("a replay starts %v, %v; want one event", refs, err)
	}
}

// The checks of a real receiver carry no event, and the backlog follows when they get through.
func TestBacklogFollowsACheck(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	var checks, lost atomic.Int64
	rec := newReceiver(t, func(w http.ResponseWriter, q *http.Request) {
		isDown := checks.Load() < 3
		switch {
		case q.Method == http.MethodOptions:
			if checks.Add(1); q.ContentLength > 0 || q.URL.Path != "/*" || q.Header.Get("X-Event")+q.Header.Get("Webhook-Id") != "" {
				t.Errorf("a check of %s has %v; want nothing of an event", q.URL, q.Header)
			}
		case isDown:
			lost.Add(1)
		}
		if isDown {
			w.WriteHeader(http.StatusGatewayTimeout)
		}
	})
	r.publish(0, 30)
	r.hold("w", rec.URL+"/${id}", `, "concurrency": 1, "headers": {"X-Event": "${id}"}, "breaker": {"failures": 2, "open_for": "100ms"}`)
	r.awaitSettled("w", 29)
	if found, _ := r.ledger("w"); lost.Load() > 8 || len(idsIn(found, doubtDir)) != int(lost.Load()) {
		t.Errorf("%d events met the outage, and %v are in doubt; want the same few", lost.Load(), idsIn(found, doubtDir))
	}
}

// Failed checks count for disable.failing_for.
func TestBlindOutageDisables(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	rec := newReceiver(t, respondStatus(http.StatusGatewayTimeout))
	r.publish(0, 30)
	h := r.hold("w", rec.URL, `, "breaker": {"open_for": "100ms"}, "disable": {"failing_for": "2s"}`)
	_ = h.awaitState(stateDisabled)
}

// A week without anything to send doesn't count for disable.failing_for, however the failure before it has ended.
func TestQuietTimeIsNoFailure(t *testing.T) {
	const week = 7 * 24 * time.Hour
	for name, test := range map[string]struct {
		change func(*spec)
		first  outcome
		moves  bool
	}{
		"in doubt":       {func(*spec) {}, timedOut, false},
		"dropped":        {func(s *spec) { s.InDoubt = doubtDrop }, timedOut, false},
		"dead":           {func(s *spec) { s.Retry.OnStatus = nil }, refusal(400), false},
		"without holder": {func(*spec) {}, refusal(503), true},
	} {
		b := newDefaultLane(t, test.change)
		b.addEvent()
		b.finish(b.startReady()[0], test.first)
		b.startReady()
		if b.now = b.now.Add(week); test.moves {
			b.failOver()
		}
		b.addEvent()
		if b.finish(b.startReady()[0], refusal(503)); b.lane.disabled != nil {
			t.Errorf("%s: disabled by one 503 after a quiet week", name)
		}
	}
}

// Hourly events that fail without retries disable a webhook in time, also if it moves.
func TestSteadyFailuresDisable(t *testing.T) {
	b := newDefaultLane(t, func(s *spec) { s.Delivery, s.Disable.FailingFor = modeOnce, cluster.Duration(24*time.Hour) })
	for hour := range 25 {
		b.addEvent()
		if b.finish(b.startReady()[0], refusal(500)); (b.lane.disabled != nil) != (hour == 24) {
			t.Fatalf("after %d hours, disabled is %v; want it after 24", hour, b.lane.disabled)
		}
		b.failOver()
		b.startReady()
		b.now = b.now.Add(time.Hour)
	}
}

// An event that a probe finds at the receiver is a delivery, which ends the failure.
func TestProbeEndsTheFailure(t *testing.T) {
	b := newDefaultLane(t, func(s *spec) { s.InDoubt = doubtProbe })
	b.addEvent()
	b.finish(b.startReady()[0], timedOut)
	b.lane.finishProbe(b.lane.active[b.startReady()[0]], probeSeen, nil, b.now)
	if b.commit(); b.lane.pacer.failures > 0 || !b.readLedger().cursor.FailingSince.IsZero() {
		t.Error("the webhook is still failing; want it ready")
	}
}
