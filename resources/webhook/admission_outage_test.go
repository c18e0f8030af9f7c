package webhook

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
)

var (
	timedOut       = outcome{effect: inDoubt, err: errTest}
	gatewayTimeout = outcome{effect: inDoubt, status: http.StatusGatewayTimeout, err: errTest}
	success        = outcome{effect: delivered, status: http.StatusOK}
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

// playBacklog works on an endless backlog for length, or until an event is delivered. Each attempt ends with the
// given outcome after 15 s. It returns the number of attempts.
func (b *laneFixture) playBacklog(length time.Duration, event outcome) (attempts int) {
	for end := b.now.Add(length); b.now.Before(end) && (attempts == 0 || event.effect != delivered); {
		for b.lane.wantsEvents() {
			b.addEvent()
		}
		refs := b.startReady()
		b.now = b.now.Add(15 * time.Second)
		for _, ref := range refs {
			b.finish(ref, event)
		}
		attempts += len(refs)
	}
	return attempts
}

// An outage of four hours costs few events beyond the twelve that open the breaker, and its end is noticed.
func TestLongOutageLeavesFewEventsInDoubt(t *testing.T) {
	const soon = maxEarlyRetryInterval + time.Minute
	for name, test := range map[string]struct {
		event    outcome
		delivery string
		moves    bool
		attempts int
		recovery time.Duration
	}{
		"timeouts":           {timedOut, modeEffectively, false, 30, maxBlindWait + time.Minute},
		"504":                {gatewayTimeout, modeEffectively, false, 30, maxBlindWait + time.Minute},
		"the holder changes": {timedOut, modeEffectively, true, 33, soon},
		"503":                {refusal(503), modeEffectively, false, 85, soon},
		"at_least_once":      {timedOut, modeAtLeast, false, 85, soon},
	} {
		b, attempts := newDefaultLane(t, func(s *spec) { s.Delivery = test.delivery }), 0
		for range 4 {
			if attempts += b.playBacklog(time.Hour, test.event); test.moves {
				b.failOver()
			}
		}
		if attempts > test.attempts {
			t.Errorf("%s: %d events were tried; want at most %d", name, attempts, test.attempts)
		}
		if b.playBacklog(test.recovery, success); b.lane.throttle.isOpen() {
			t.Errorf("%s: the breaker is still open %v after the outage", name, test.recovery)
		}
	}
}

// After timeouts, a receiver gets its events again within a third of the outage, and one try.
func TestRecoveryTakesAThirdOfTheOutage(t *testing.T) {
	for length := 2 * time.Minute; length < 3*time.Hour; length += 7 * time.Minute {
		b := newDefaultLane(t, func(*spec) {})
		b.playBacklog(length, timedOut)
		if b.playBacklog(length/3+time.Minute, success); b.lane.throttle.isOpen() {
			t.Errorf("want the breaker closed a third of %v after an outage of that length, got an open one", length)
		}
	}
}

func TestOperatorEndsTheWaitForATry(t *testing.T) {
	b := newDefaultLane(t, func(*spec) {})
	b.playBacklog(time.Hour, timedOut)
	err := b.lane.handleAsk(state.Ask{Rev: 1, Value: mustMarshal(Ask{Do: Replay, All: InDoubt})}, lookup{}, b.now)
	if refs := b.startReady(); err != nil || len(refs) != 1 {
		t.Errorf("a replay starts %v, %v; want one event", refs, err)
	}
	b.specRev++ // as by drm retry
	if b.failOver(); b.lane.throttle.isOpen() {
		t.Error("the breaker is open after drm retry; want it closed")
	}
}

// The outage in a cursor of release 0.6 keeps the breaker open, and its length sets the time of the second try.
func TestOutageOfAnOlderReleaseContinues(t *testing.T) {
	b := newDefaultLane(t, func(*spec) {})
	b.ledger[cursorName] = []byte(`{"topics":["t"],"at":{"rev":"5","name":"t/e0"},"spec":"3","account":"4c27cd0efe232eda","epoch":"6",` +
		`"failing_since":"2027-01-04T17:58:41.068217764Z",` +
		`"outage":{"opened":"2027-01-04T17:58:41.068217764Z","tried":"2027-01-04T17:58:41.068217764Z","hung_up":true}}`)
	b.ledger[attemptsDir+"0"] = mustMarshal(Attempt{Error: "no answer"})
	b.now = b.readLedger().cursor.FailingSince.Add(90 * time.Minute)
	b.failOver()
	if first, second := b.playBacklog(29*time.Minute, timedOut), b.playBacklog(2*time.Minute, timedOut); first != 1 || second != 1 {
		t.Errorf("%d events were tried at once, and %d after 30 minutes; want one each time", first, second)
	}
}

// A receiver may act on any request, so each try of the breaker has an event. The tries count for disable.failing_for.
func TestBreakerCallsOnlyForEvents(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	rec := newReceiver(t, respondStatus(http.StatusGatewayTimeout))
	r.publish(0, 100)
	h := r.hold("w", rec.URL, `, "concurrency": 1, "breaker": {"failures": 1, "open_for": "100ms"}, "disable": {"failing_for": "2s"}`)
	if err := h.awaitState(stateFailing); !strings.HasSuffix(err.Error(), "run: drm retry webhook/w") {
		t.Errorf("the status is %q; want the remedy", err)
	}
	_ = h.awaitState(stateDisabled)
	for id, n := range rec.counts() {
		if id == "" || n > 1 {
			t.Errorf("%d requests came for the event %q; want only events, once each", n, id)
		}
	}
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
	if b.commit(); b.lane.throttle.failures > 0 || !b.readLedger().cursor.FailingSince.IsZero() {
		t.Error("the webhook is still failing; want it ready")
	}
}

// The log keeps the events of a receiver that has used up its quota, but not of one that accepts nothing.
func TestReceiverWithAQuotaIsWorking(t *testing.T) {
	tooMany := outcome{effect: refused, status: http.StatusTooManyRequests, retryAfter: 10 * time.Minute, err: errTest}
	for name, test := range map[string]struct {
		outcomes []outcome
		isIdle   bool
	}{
		"first pause":        {[]outcome{success, tooMany}, false},
		"pause of next turn": {[]outcome{success, tooMany, success, tooMany}, false},
		"second pause":       {[]outcome{success, tooMany, tooMany}, true},
		"never accepted":     {[]outcome{tooMany}, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			b := newDefaultLane(t, sequential)
			for _, o := range test.outcomes {
				time.Sleep(time.Until(b.lane.throttle.pausedUntil))
				b.now = time.Now()
				b.addEvent()
				b.finish(b.startReady()[0], o)
			}
			time.Sleep(5 * time.Minute)
			if need := ReadEntry(cursorName, mustMarshal(b.lane.buildCursor())).Cursor; need.Idle != test.isIdle {
				t.Errorf("%s: got %+v, want idle: %v", name, need, test.isIdle)
			}
		})
	}
}
