package webhook

import (
	"testing"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/state"
)

// newAheadWriter returns a writer and a delivery that it may send ahead.
func newAheadWriter(t *testing.T) (*writer, *delivery) {
	b := newLaneFixture(t, func(s *spec) { s.Delivery = modeAtLeast })
	return &writer{lane: b.lane, hasStoredIntent: true}, &delivery{event: &events.Event{Time: b.now}}
}

func TestWhichAttemptsAreSentAhead(t *testing.T) {
	now := time.Now()
	for name, test := range map[string]struct {
		change func(*writer, *delivery)
		want   bool
	}{
		"new event":        {func(*writer, *delivery) {}, true},
		"during a write":   {func(w *writer, _ *delivery) { w.busy, w.startedAt = true, now }, true},
		"once":             {func(w *writer, _ *delivery) { w.lane.spec.Delivery = modeOnce }, false},
		"effectively once": {func(w *writer, _ *delivery) { w.lane.spec.Delivery = modeEffectively }, false},
		"ordered":          {func(w *writer, _ *delivery) { w.lane.spec.Ordering = orderKey }, false},
		"retry":            {func(_ *writer, d *delivery) { d.dir = waitingDir }, false},
		"no time":          {func(_ *writer, d *delivery) { d.event.Time = time.Time{} }, false},
		"first of a run":   {func(w *writer, _ *delivery) { w.hasStoredIntent = false }, false},
		"etcd refuses":     {func(w *writer, _ *delivery) { w.busy, w.startedAt, w.refusal = true, now, errTest }, false},
		"etcd is silent":   {func(w *writer, _ *delivery) { w.busy, w.startedAt = true, now.Add(-aheadInterval) }, false},
		"at the limit":     {func(w *writer, _ *delivery) { w.writing.numAhead, w.pending.numAhead = maxAhead-1, 1 }, false},
	} {
		w, d := newAheadWriter(t)
		test.change(w, d)
		if got := w.admitAhead(d, now); got != test.want {
			t.Errorf("%s: sent ahead is %t; want %t", name, got, test.want)
		}
	}
}

func TestWhichWritesAreDeferred(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	for name, change := range map[string]func(*writer){
		"intent":   func(w *writer) { w.addIntent(&intentGate{delivery: &delivery{}}) },
		"failure":  func(w *writer) { w.lane.recordAttempt(&delivery{}, outcome{err: errTest}, now) },
		"answer":   func(w *writer) { w.addAnswer(state.Ask{}) },
		"disabled": func(w *writer) { w.lane.disable("test", now) },
		"many":     func(w *writer) { w.pending.numAhead = maxAhead / 2 },
	} {
		w, d := newAheadWriter(t)
		w.admitAhead(d, now.Add(aheadInterval/3))
		w.admitAhead(d, now.Add(aheadInterval))
		if got := w.deferredUntil().Sub(now); got != aheadInterval {
			t.Fatalf("the write is due after %v; want %v, whatever is sent later", got, aheadInterval)
		}
		change(w)
		if got := w.deferredUntil(); !got.IsZero() {
			t.Errorf("%s: the write waits until %v; want no wait", name, got)
		}
	}
}

// Only intents may wait for another resource's request: an outcome that waits would be in doubt after a crash.
func TestWhichWritesWaitForOthers(t *testing.T) {
	now := time.Now()
	for name, test := range map[string]struct {
		change func(*writer)
		want   bool
	}{
		"idle":         {func(*writer) {}, true},
		"outcome":      {func(w *writer) { w.addResult(attemptResult{delivery: &delivery{maySend: true}}) }, false},
		"open request": {func(w *writer) { w.lane.active["other"] = &delivery{} }, false},
		"answer":       {func(w *writer) { w.addAnswer(state.Ask{}) }, false},
		"backlog":      {func(w *writer) { w.lane.queue = []*delivery{{}} }, false},
		"recent write": {func(w *writer) { w.startedAt = now.Add(-idleAfter / 2) }, false},
		"no intent":    {func(w *writer) { w.pending.intents, w.lane.active = nil, nil }, false},
	} {
		w, d := newAheadWriter(t)
		w.lane.queue, w.lane.active[d.ref] = nil, d
		w.addIntent(&intentGate{delivery: d})
		test.change(w)
		if got := w.mayWaitForOthers(now); got != test.want {
			t.Errorf("%s: the write may wait is %t; want %t", name, got, test.want)
		}
	}
}
