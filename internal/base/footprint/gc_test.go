package footprint

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// The GC percentage rises with the allocation rate, but allows only a bounded amount of garbage.
func TestGCPercentFollowsTheAllocationRate(t *testing.T) {
	for _, test := range []struct {
		quiet time.Duration
		live  uint64
		want  int
	}{
		{burstQuietPeriod, 10 << 20, normalGCPercent},
		{0, 10 << 20, maxGCPercent},
		{0, 32 << 20, 200},
		{0, 1 << 30, minBusyPercent},
		{tuneInterval, 1 << 30, minBusyPercent},
	} {
		if got := gcPercentFor(test.quiet, test.live); got != test.want {
			t.Errorf("%d MiB, %v after a high rate: %d %%, want %d", test.live>>20, test.quiet, got, test.want)
		}
	}
}

// A burst that stands still for lack of CPU time has not ended.
func TestStarvedBurstHasNotEnded(t *testing.T) {
	for starvedFor, want := range map[time.Duration]time.Duration{0: burstQuietPeriod, time.Minute: time.Minute + recoveryPeriod} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			began := time.Now()
			new(Burst).followBursts(ctx, &starvation{countLate: func() uint64 { return uint64(min(time.Since(began), starvedFor)) }}, cancel)
			if got := time.Since(began); got != want {
				t.Errorf("starved for %v: want the end after %v, got %v", starvedFor, want, got)
			}
		})
	}
}
