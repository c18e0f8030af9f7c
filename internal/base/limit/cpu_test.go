package limit

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// Waiting backlogs show a shortage, but only other waits show an overload: one customer's flood holds no start back.
func TestWaitsShowTheLackOfCPU(t *testing.T) {
	for _, isBusy := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			c := NewCPU(nil)
			expect := func(after time.Duration, short, overloaded bool) {
				t.Helper()
				if time.Sleep(after); c.IsShort() != short || c.IsOverloaded() != overloaded {
					t.Errorf("busy %t: want short %t and overloaded %t, got %t and %t", isBusy, short, overloaded, c.IsShort(), c.IsOverloaded())
				}
			}
			unblock := blockTurnstile(c)
			go c.turnstile.pass(t.Context(), isBusy)
			expect(LongCPUWait/2, false, false)
			expect(LongCPUWait/2, true, !isBusy)
			unblock()
			expect(shortageLength, false, false)
		})
	}
}

// An overloaded node starts one run a second, and all others as soon as it has recovered.
func TestOverloadHoldsStartsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const runs, overload = 100, 10*time.Second + 500*time.Millisecond
		began := time.Now()
		c := NewCPU(func() uint64 { return uint64(min(time.Since(began), time.Second+overload)) })
		if time.Sleep(time.Second); !c.IsOverloaded() { // of simultaneous callers, only one takes the first reading
			t.Fatal("want an overload")
		}
		var started atomic.Int64
		for range runs {
			go func() {
				c.AwaitStart(t.Context(), FirstConnection)
				started.Add(1)
			}()
		}
		if time.Sleep(overload); started.Load() != 10 {
			t.Errorf("want 10 starts in %v of overload, got %d", overload, started.Load())
		}
		if time.Sleep(shortageLength + 2*heldStartInterval); started.Load() != runs {
			t.Errorf("want all %d starts after the overload, got %d", runs, started.Load())
		}
	})
}

// The runtime reports goroutines that wait behind others which never call Pace.
func TestLateGoroutinesAreCounted(t *testing.T) {
	const hogs, cost = 400, 3 * time.Millisecond // over 200 wait for long, and each is measured with a chance of 1 in 8
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	before := CountLateGoroutines()
	var running sync.WaitGroup
	for range hogs {
		running.Go(func() {
			for began := time.Now(); time.Since(began) < cost; {
				continue
			}
		})
	}
	if running.Wait(); CountLateGoroutines() == before {
		t.Error("want late goroutines, got none")
	}
}

// A few late goroutines, as after a pause, show no overload. Nor do those that were late long ago.
func TestOnlyManyRecentWaitsShowAnOverload(t *testing.T) {
	for _, test := range []struct {
		late  uint64
		every time.Duration
		want  bool
	}{{1, time.Second / 2, true}, {minLate - 1, 10 * time.Second, false}, {1000, time.Hour, false}} {
		synctest.Test(t, func(t *testing.T) {
			var late uint64
			c, got := NewCPU(func() uint64 { return late }), false
			for range 10 {
				late += test.late
				time.Sleep(test.every)
				got = got || c.IsOverloaded()
			}
			if got != test.want {
				t.Errorf("%d late goroutines every %v: want overloaded %t, got %t", test.late, test.every, test.want, got)
			}
		})
	}
}
