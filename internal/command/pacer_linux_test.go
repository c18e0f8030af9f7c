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
			runnable int
			delay    time.Duration
		}{{busy, 0}, {room, 0}, {room + 3, 3 * delayPerThread}, {room + 1000, maxStartDelay}} {
			began := time.Now()
			for !p.hasRoom(c.runnable) {
				time.Sleep(time.Millisecond)
			}
			p.lastStart = time.Now()
			if got := time.Since(began); got != c.delay {
				t.Errorf("with %d runnable threads a start waits %v, want %v", c.runnable, got, c.delay)
			}
		}
	})
}
