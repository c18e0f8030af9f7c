package limit

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// A request waits until the brake is released, but not for ever.
func TestRequestsWaitAtTheBrake(t *testing.T) {
	for releasedAfter, want := range map[time.Duration]time.Duration{3 * time.Second: 3 * time.Second, time.Hour: maxBrakeWait} {
		synctest.Test(t, func(t *testing.T) {
			var brake Brake
			brake.Set(true, 0)
			began := time.Now()
			defer time.AfterFunc(releasedAfter, func() { brake.Set(false, 0) }).Stop()
			_ = RepeatIfLate(WithBrake(t.Context(), &brake), func() error { return nil })
			if took := time.Since(began); took != want {
				t.Errorf("released after %s: want the request after %s, got %s", releasedAfter, want, took)
			}
		})
	}
}

// A Processor has one slot while the brake is applied, and all of them again afterwards.
func TestBrakeLeavesOneSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const steps, braked = 3 + 2*slotsPerCore, 2500 * time.Millisecond
		var brake Brake
		var all sync.WaitGroup
		p, began := &Processor{cores: 2, brake: &brake}, time.Now()
		brake.Set(true, 0)
		for range steps {
			all.Go(func() { p.Run(t.Context(), func() { time.Sleep(time.Second) }) })
		}
		time.Sleep(braked)
		brake.Set(false, 0)
		all.Wait()
		if took := time.Since(began); took != 4*time.Second {
			t.Errorf("want three steps in a row and the others together, in 4s, got %s", took)
		}
	})
}

// Timeouts don't count while etcd is slow for the whole node. They do if it is down, or slow only for this request.
func TestTimeoutsOfASlowStoreAreRepeated(t *testing.T) {
	const timeouts = 10
	for name, test := range map[string]struct {
		isLate, advances bool
		want             int
	}{"slow": {true, true, timeouts + 1}, "down": {true, false, 1 + maxRepeats}, "healthy": {false, true, 1 + maxRepeats}} {
		synctest.Test(t, func(t *testing.T) {
			var brake Brake
			var progress int64
			calls := 0
			_ = RepeatIfLate(WithBrake(t.Context(), &brake), func() error {
				if test.advances {
					progress++
				}
				brake.Set(test.isLate, progress)
				if calls++; calls > timeouts {
					return nil
				}
				return context.DeadlineExceeded
			})
			if calls != test.want {
				t.Errorf("%s: want %d calls, got %d", name, test.want, calls)
			}
		})
	}
}

// On an overloaded node, a request waits for as long as the brake is applied.
func TestOverloadKeepsRequestsAtTheBrake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var brake Brake
		brake.Set(true, 0)
		began := time.Now()
		cpu := NewCPU(func() uint64 { return uint64(time.Since(began)) })
		defer time.AfterFunc(time.Hour, func() { brake.Set(false, 0) }).Stop()
		if _ = RepeatIfLate(WithBrake(cpu.Bind(t.Context()), &brake), func() error { return nil }); time.Since(began) != time.Hour {
			t.Errorf("want a wait of an hour, got %v", time.Since(began))
		}
	})
}
