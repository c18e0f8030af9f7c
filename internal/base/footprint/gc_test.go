package footprint

import (
	"testing"
)

// The GC percentage rises with the allocation rate, but allows only a bounded amount of garbage.
func TestGCPercentFollowsTheAllocationRate(t *testing.T) {
	for _, test := range []struct {
		allocated, live uint64
		want            int
	}{
		{lowAllocation, 10 << 20, normalGCPercent},
		{500 << 20, 10 << 20, maxGCPercent},
		{500 << 20, 32 << 20, 200},
		{500 << 20, 1 << 30, normalGCPercent},
	} {
		if got := gcPercentFor(test.allocated, test.live); got != test.want {
			t.Errorf("%d MiB a second beside %d: %d %%, want %d", test.allocated>>20, test.live>>20, got, test.want)
		}
	}
}
