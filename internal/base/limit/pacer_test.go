package limit

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// However many runs are busy, only a few of their messages go before a renewal or before the message of a quiet run.
// The test counts messages, of which a slower machine handles only fewer.
func TestBusyRunsDelayNoOtherWork(t *testing.T) {
	const runs, cost, most = 250, timeSlice, 100
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	ctx, cancel := context.WithCancel(NewCPU(nil).Bind(t.Context()))
	var handled atomic.Int64
	var running, served sync.WaitGroup
	defer running.Wait()
	defer cancel()
	served.Add(runs)
	for range runs {
		running.Go(func() {
			pacer := NewPacer(ctx)
			for n := 1; ctx.Err() == nil; n++ {
				pacer.Pace(ctx)
				for began := time.Now(); time.Since(began) < cost; {
					continue
				}
				if handled.Add(1); n == 2 {
					served.Done()
				}
			}
		})
	}
	served.Wait()
	for name, step := range map[string]func(){"a renewal": runtime.Gosched, "a quiet run": func() { PaceStep(ctx) }} {
		var overtakers []int64
		for range 3 {
			before := handled.Load()
			step()
			overtakers = append(overtakers, handled.Load()-before)
		}
		if slices.Sort(overtakers); overtakers[1] > most {
			t.Fatalf("want at most %d messages before each step of %s, got %d", most, name, overtakers)
		}
	}
}

// A program may have busy goroutines of its own, behind which each yield takes long. The test counts the rounds of the
// scheduler.
func TestPaceYieldsRarelyBesideOtherWork(t *testing.T) {
	const messages, most = 100, 20
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	ctx, cancel := context.WithCancel(NewCPU(nil).Bind(t.Context()))
	var rounds atomic.Int64
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	for range 4 {
		running.Go(func() {
			for ctx.Err() == nil {
				continue
			}
		})
	}
	running.Go(func() {
		for ; ctx.Err() == nil; rounds.Add(1) {
			runtime.Gosched()
		}
	})
	for rounds.Load() < 2 { // until the first probe is due
		runtime.Gosched()
	}
	pacer := NewPacer(ctx)
	for range messages {
		pacer.Pace(ctx)
	}
	if got := rounds.Load(); got > most {
		t.Errorf("want at most %d rounds for %d messages, got %d", most, messages, got)
	}
}

// blockTurnstile takes all places of c's turnstile, and returns the function that hands them on.
func blockTurnstile(c *CPU) (unblock func()) {
	t := c.turnstile
	t.places = 1
	t.taken.Store(1)
	return func() { t.handOn(0, &t.occasional, &t.busy) }
}

// A run that must stop doesn't wait for its turn, and takes no place with it.
func TestPaceEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewCPU(nil)
		unblock := blockTurnstile(c)
		time.Sleep(time.Second)
		ctx, cancel := context.WithTimeout(c.Bind(t.Context()), time.Minute)
		defer cancel()
		began := time.Now()
		PaceStep(ctx)
		if unblock(); time.Since(began) != time.Minute || c.turnstile.taken.Load() != 0 {
			t.Errorf("want a wait of a minute and no place taken, got %v and %d", time.Since(began), c.turnstile.taken.Load())
		}
	})
}

// Each round serves a busy run, even while occasional callers never run out.
func TestOccasionalCallersStarveNoBusyRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewCPU(nil)
		turnstile, w := c.turnstile, NewWaiter(passage{})
		turnstile.occasional.Push(NewWaiter(passage{}))
		turnstile.busy.Push(w)
		if turnstile.pass(t.Context(), false); len(w.Ready()) != 1 {
			t.Error("want the new round to serve the busy run, got the occasional caller")
		}
	})
}

// A timer waits for its turn, and the garbage collector's tuning learns of that wait.
func TestAfterFuncWaitsForTheCPU(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, began, called, late := NewCPU(nil), time.Now(), make(chan struct{}), lateAtTurnstiles.Load()
		time.AfterFunc(time.Minute, blockTurnstile(c))
		AfterFunc(c.Bind(t.Context()), time.Second, func() { close(called) })
		if time.Sleep(2 * time.Second); !c.IsOverloaded() || lateAtTurnstiles.Load() == late {
			t.Error("want the wait to count as an overload, got none")
		}
		if <-called; time.Since(began) != time.Minute {
			t.Errorf("want a call after a minute, got one after %s", time.Since(began))
		}
	})
}

// The limit of CallAfter is exact on an idle node, and doesn't expire while the work that it limits waits for its turn.
func TestCallAfterWaitsForTheCPU(t *testing.T) {
	for _, blockedFor := range []time.Duration{0, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			c, began, called := NewCPU(nil), time.Now(), make(chan struct{})
			want := time.Second
			if blockedFor > 0 {
				time.AfterFunc(blockedFor, blockTurnstile(c))
				want = blockedFor + 900*time.Millisecond // the first step has waited
			}
			CallAfter(c.Bind(t.Context()), time.Millisecond, func() { t.Error("want no call after stop, got one") })()
			CallAfter(c.Bind(t.Context()), time.Second, func() { close(called) })
			if <-called; time.Since(began) != want {
				t.Errorf("with the CPU blocked for %s: want a call after %s, got one after %s", blockedFor, want, time.Since(began))
			}
		})
	}
}
