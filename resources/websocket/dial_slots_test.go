package websocket

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// However many connections are opened concurrently, few are in progress. Those waiting for the network block no others,
// and started ones finish before new ones start.
func TestDialSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const all, handshake = 1000, 3 // each handshake waits for the peer this many times
		s := &dialSlots{free: 4}
		var working, begun, most atomic.Int64
		var done sync.WaitGroup
		began := time.Now()
		for range all {
			done.Go(func() {
				s.admitNew(t.Context())
				s.withSlot(t.Context(), func() {
					most.Store(max(most.Load(), begun.Add(1)))
					defer begun.Add(-1)
					for range handshake {
						if n := working.Add(1); n > 4 {
							t.Errorf("%d are worked on", n)
						}
						time.Sleep(time.Millisecond)
						working.Add(-1)
						s.withoutSlot(t.Context(), func() { time.Sleep(2 * time.Millisecond) })
					}
				})
			})
		}
		done.Wait()
		if took := time.Since(began); took > all*handshake/4*time.Millisecond*3/2 {
			t.Errorf("took %s", took)
		}
		// Twelve keep four slots busy. The exact number depends on the scheduler, because each goroutine between
		// admitNew and withSlot admits one more. Without the limit on new connections, it would be nearly all.
		if n := most.Load(); n > all/10 {
			t.Errorf("%d had begun at a time", n)
		}
	})
}

// A canceled caller does not wait for a slot, and takes none from others.
func TestDialSlotsOfCancelledCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &dialSlots{free: 1}
		ctx, stop := context.WithCancel(t.Context())
		s.withSlot(t.Context(), func() {
			var done sync.WaitGroup
			for range 10 {
				done.Go(func() { s.withSlot(ctx, func() { s.withoutSlot(ctx, func() {}) }) })
			}
			synctest.Wait()
			stop()
			done.Wait()
		})
		if s.free != 1 || s.started.Len()+s.unstarted.Len() > 0 {
			t.Errorf("%d slots are free, %d wait", s.free, s.started.Len()+s.unstarted.Len())
		}
	})
}

// The last slots are reserved for started connections.
func TestDialSlotsThatAreKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &dialSlots{free: 2, reserved: 1}
		s.acquire(t.Context(), &s.unstarted)
		var admitted atomic.Bool
		go func() {
			s.admitNew(t.Context())
			admitted.Store(true)
		}()
		synctest.Wait()
		s.acquire(t.Context(), &s.started) // deadlocks unless a slot is kept
		s.release()
		if synctest.Wait(); admitted.Load() {
			t.Error("a new connection got the slot that is kept")
		}
		s.release()
		if synctest.Wait(); !admitted.Load() {
			t.Error("a new connection waits, though all slots are free")
		}
	})
}
