package pipeline

import (
	"testing"
	"testing/synctest"
	"time"
)

// Pings are never late, and those of many connections leave at a few common times, but not all together.
func TestAlignPing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const interval = 20 * time.Second
		moments := map[time.Time]bool{}
		for range 1000 {
			time.Sleep(time.Millisecond)
			delay := AlignPing(interval)
			if moments[time.Now().Add(delay)] = true; delay > interval || delay < interval*9/10 {
				t.Fatalf("got a delay of %s, want 18 to 20 s", delay)
			}
		}
		if len(moments) < 4 || len(moments) > 6 {
			t.Errorf("the pings leave at %d times, want 4 to 6", len(moments))
		}
	})
}
