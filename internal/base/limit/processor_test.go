package limit

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// However many connections are opened concurrently, few are in progress. Those waiting for the network block no others,
// and begun ones finish before new ones start.
func TestProcessorBoundsWorkInProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const all, handshake = 1000, 3 // each handshake waits for the peer this many times
		p := &Processor{brake: &Brake{}, cores: 4}
		var working, begun, most atomic.Int64
		var done sync.WaitGroup
		began := time.Now()
		for range all {
			done.Go(func() {
				_ = p.Admit(t.Context())
				p.Run(t.Context(), func() {
					most.Store(max(most.Load(), begun.Add(1)))
					defer begun.Add(-1)
					for range handshake {
						if n := working.Add(1); n > 4*slotsPerCore {
							t.Errorf("want at most %d in progress, got %d", 4*slotsPerCore, n)
						}
						time.Sleep(time.Millisecond)
						working.Add(-1)
						p.Yield(t.Context(), func() { time.Sleep(2 * time.Millisecond) })
					}
				})
			})
		}
		done.Wait()
		if took, limit := time.Since(began), all*handshake/4*time.Millisecond*3/2; took > limit {
			t.Errorf("want all done within %s, got %s", limit, took)
		}
		// The exact number depends on the scheduler, because each goroutine between Admit and Run admits one more.
		if n := most.Load(); n > all/2 {
			t.Errorf("want few begun at a time, got %d", n)
		}
	})
}

// A canceled caller does not wait for a slot, and takes none from others.
func TestProcessorWithCanceledCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &Processor{brake: &Brake{}, cores: 1, used: slotsPerCore}
		ctx, stop := context.WithCancel(t.Context())
		var done sync.WaitGroup
		for range 10 {
			done.Go(func() { p.Run(ctx, func() { p.Yield(ctx, func() {}) }) })
			done.Go(func() {
				if err := p.Admit(ctx); !errors.Is(err, context.Canceled) {
					t.Errorf("want the cause of the context, got %v", err)
				}
			})
		}
		synctest.Wait()
		stop()
		done.Wait()
		if waiting := p.begun.Len() + p.fresh.Len(); p.used != slotsPerCore || waiting > 0 {
			t.Errorf("want %d slots in use and no waiter, got %d and %d", slotsPerCore, p.used, waiting)
		}
	})
}

// The last slots are reserved for work that has begun, and a wait for a slot doesn't count toward a timeout.
func TestProcessorPrefersBegunWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &Processor{brake: &Brake{}, cores: 1, used: newSlotsPerCore}
		ctx := WithTimeout(t.Context(), time.Second, errLate)
		defer ctx.Cancel()
		admitted := make(chan error, 1)
		go func() { admitted <- p.Admit(ctx) }()
		time.Sleep(time.Minute)
		p.Run(t.Context(), func() {})
		if synctest.Wait(); len(admitted) > 0 {
			t.Fatalf("want new work to wait while its slot is in use, got %v", <-admitted)
		}
		p.release()
		if err := <-admitted; err != nil {
			t.Errorf("want the work admitted, got %v", err)
		}
	})
}

// A goroutine without a slot, such as a lease renewal, gets the CPU after a few of the waiting starts.
func TestProcessorLetsOtherGoroutinesGoFirst(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, func(t *testing.T) {
		const all, allowed = 1000, 4 * slotsPerCore
		p := &Processor{brake: &Brake{}, cores: 1, used: slotsPerCore}
		var done atomic.Int64
		for range all {
			go p.Run(t.Context(), func() { done.Add(1) })
		}
		synctest.Wait()
		p.release()
		var most int64
		for before := done.Load(); before < all; before = done.Load() {
			runtime.Gosched()
			most = max(most, done.Load()-before)
		}
		if most > allowed {
			t.Errorf("want at most %d starts between two turns of another goroutine, got %d", allowed, most)
		}
	})
}
