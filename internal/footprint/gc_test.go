package footprint

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// Garbage may gather while much of it is made, and only as much as is small beside a machine's memory.
func TestGarbageGathersWhileMuchIsMade(t *testing.T) {
	for _, test := range []struct {
		made, live uint64
		want       int
	}{
		{calmMost, 10 << 20, calmPercent},
		{500 << 20, 10 << 20, busyPercent},
		{500 << 20, 32 << 20, 200},
		{500 << 20, 1 << 30, calmPercent},
	} {
		if got := garbagePercent(test.made, test.live); got != test.want {
			t.Errorf("%d MiB a second beside %d: %d %%, want %d", test.made>>20, test.live>>20, got, test.want)
		}
	}
}

// New websockets are packed densely for a while, but never at the cost of a takeover.
func TestGarbageGivesWayToATakeover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := NewGCTuner()
		look := func(started string, rushed bool, want int) {
			t.Helper()
			for range manyNew {
				g.Observe(cluster.Event{Type: cluster.Started, Reason: started, Key: cluster.Key{Kind: "websocket"}})
			}
			if got := g.percent(rushed, 0, 32<<20); got != want {
				t.Errorf("%d %%, want %d", got, want)
			}
		}
		look(cluster.ChangeNew, false, densePercent)
		look(cluster.ChangeRenewed, false, densePercent)
		time.Sleep(openedWithin)
		look(cluster.ChangeHandOff, false, calmPercent)
		g.Observe(cluster.Event{Type: cluster.NodeGone})
		look(cluster.ChangeNew, len(g.rush) > 0, 200)
		look(cluster.ChangeTakeover, false, calmPercent)
	})
}
