package footprint

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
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

// Many new websockets lower the GC percentage for a while, except during a failover.
func TestGCIsRelaxedDuringATakeover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := NewGCTuner()
		look := func(started string, failingOver bool, want int) {
			t.Helper()
			for range denseThreshold {
				g.Observe(cluster.Event{Type: cluster.Started, Reason: started, Key: cluster.Key{Kind: "websocket"}})
			}
			if got := g.nextPercent(failingOver, 0, 32<<20); got != want {
				t.Errorf("%d %%, want %d", got, want)
			}
		}
		look(cluster.ChangeNew, false, denseGCPercent)
		look(cluster.ChangeRenewed, false, denseGCPercent)
		time.Sleep(densePeriod)
		look(cluster.ChangeHandOff, false, normalGCPercent)
		g.Observe(cluster.Event{Type: cluster.NodeGone})
		look(cluster.ChangeNew, len(g.failover) > 0, 200)
		look(cluster.ChangeTakeover, false, normalGCPercent)
	})
}
