package webhook

import (
	"testing"
	"time"
)

// An event that can't be read again for now is tried a moment later, as often as it takes: that uses up no attempts,
// and opens no breaker.
func TestALogThatIsAwayCountsForNothing(t *testing.T) {
	b := newLaneFixture(t, func(s *spec) { sequential(s); s.Retry.Schedule = s.Retry.Schedule[:1]; s.Breaker.Failures = 2 })
	for i := range 10 {
		ref := b.startReady()[0]
		b.lane.postpone(b.lane.active[ref], errTest, b.now)
		b.commit()
		dir, e := b.entry(ref)
		if dir != waitingDir || e.Attempt != 0 || !e.Next.After(b.now) || b.lane.pacer.isOpen() {
			t.Fatalf("after %d times it is in %q after %d attempts, next at %v; the breaker is open: %t", i+1, dir, e.Attempt, e.Next, b.lane.pacer.isOpen())
		}
		b.lane.queue = nil
		b.now = b.now.Add(time.Hour)
	}
	ref := b.startReady()[0]
	b.finish(ref, outcome{verdict: delivered, status: 200})
	if dir, _ := b.entry(ref); dir != "" || !b.acked[ref] {
		t.Fatalf("delivered, it is in %q; told to be settled: %t", dir, b.acked[ref])
	}
}
