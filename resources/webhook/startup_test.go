package webhook

import (
	"testing"
	"time"
)

// While another webhook of the node is starting, a webhook sends only one event. It goes on
// when the other has started, or after maxYield.
func TestStartingWebhooksGoFirst(t *testing.T) {
	for name, release := range map[string]func(h *heldHook, now *time.Time){
		"the other has started": func(h *heldHook, _ *time.Time) { h.gate.exit(); <-h.gateOpens },
		"maxYield has passed":   func(_ *heldHook, now *time.Time) { *now = now.Add(maxYield) },
	} {
		s, now := senderTo(t, "http://127.0.0.1:1", ""), time.Now()
		h := &heldHook{
			Runner: New(Options{}), spec: s.spec, places: s.poster.Places(), lane: newLane(s.spec, 1, 1, nil),
			allowed: true, fetching: true, yieldUntil: now.Add(maxYield),
		}
		h.gate.enter()
		for i, ref := range []string{"a", "b"} {
			h.lane.queue = append(h.lane.queue, &delivery{ref: ref})
			if wake := h.advance(now); len(h.begun) != 1 || !wake.Equal(h.yieldUntil) {
				t.Fatalf("%s: %d of %d deliveries are begun while another webhook starts; it wakes in %v", name, len(h.begun), i+1, wake.Sub(now))
			}
		}
		release(h, &now)
		if h.advance(now); len(h.begun) != 2 {
			t.Errorf("%s: %d deliveries are begun; want 2", name, len(h.begun))
		}
	}
}
