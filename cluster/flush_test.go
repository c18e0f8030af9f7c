package cluster_test

import (
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

func TestOnlyALongFlushIsAnnounced(t *testing.T) {
	r := &bufferingRunner{}
	playMoves(t, func(m *moveRig) {
		own := m.heldBy("a", 2)
		m.putAll(own[:1], `{"sink":1}`)
		time.Sleep(5 * time.Second)
		m.putAll(own, `{"paused":true}`)
		time.Sleep(25 * time.Second)
		if got, want := r.describeEvents(), "announced as unwanted, flushed for 19s"; got != want {
			t.Errorf("want %q, got %q", want, got)
		}
	}, func(_ *rigNode, config *cluster.Config) {
		config.Runners["x"], config.Observe = r, func(e cluster.Event) {
			if e.Type == cluster.Flushing {
				r.record("announced as %s", e.Reason)
			}
		}
	})
}
