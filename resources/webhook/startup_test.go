package webhook

import (
	"testing"
	"time"
)

// While another webhook of the node is starting, a webhook sends only one event. It goes on
// when the other has started, or after maxYield.
func TestStartingWebhooksGoFirst(t *testing.T) {
	for name, release := range map[string]func(lp *loop, now *time.Time){
		"the other has started": func(lp *loop, _ *time.Time) { lp.gate.exit(); <-lp.admission.gateOpened() },
		"maxYield has passed":   func(_ *loop, now *time.Time) { *now = now.Add(maxYield) },
	} {
		s, now := senderTo(t, "http://127.0.0.1:1", ""), time.Now()
		lp := newLoop(&scope{Runner: New(Options{}), spec: s.spec}, s.poster.Places())
		lp.reader.busy, lp.admission.startup.yieldDeadline = true, now.Add(maxYield)
		lp.gate.enter()
		for i, ref := range []string{"a", "b"} {
			lp.lane.queue = append(lp.lane.queue, &delivery{ref: ref})
			if wake := lp.advance(now); len(lp.writer.pending.intents) != 1 || !wake.Equal(now.Add(maxYield)) {
				t.Fatalf("%s: %d of %d deliveries are begun while another webhook starts; it wakes in %v", name, len(lp.writer.pending.intents), i+1, wake.Sub(now))
			}
		}
		release(lp, &now)
		if lp.advance(now); len(lp.writer.pending.intents) != 2 {
			t.Errorf("%s: %d deliveries are begun; want 2", name, len(lp.writer.pending.intents))
		}
	}
}
