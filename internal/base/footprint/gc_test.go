package footprint

import (
	"testing"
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
