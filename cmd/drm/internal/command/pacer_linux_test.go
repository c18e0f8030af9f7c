package command

import (
	"runtime"
	"testing"
	"testing/synctest"
	"time"
)

func TestPacerDelaysStartsByTheLoadThatTheyAdd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const busy = 100 // runnable threads of other programs
		room := busy + startsPerCPU*runtime.GOMAXPROCS(0)
		var p pacer
		for _, c := range []struct {
			runnable, foreign int
			delay             time.Duration
		}{
			{busy, busy, 0},
			{room, busy, 0},
			{room + 3, busy, 3 * delayPerThread},
			{room + 50, busy + 50, recountDelay},
			{room + 50, busy + 50, 0},
			{room + 1000, busy, maxStartDelay},
		} {
			began := time.Now()
			for !p.hasRoom(c.runnable, func() int { return c.runnable - c.foreign }) {
				time.Sleep(time.Millisecond)
			}
			p.lastStartAt = time.Now()
			if got := time.Since(began); got != c.delay {
				t.Errorf("with %d runnable threads a start waits %v, want %v", c.runnable, got, c.delay)
			}
		}
	})
}
