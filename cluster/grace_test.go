package cluster_test

import (
	"context"
	"encoding/json"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
)

// slowStopper needs a fixed time to stop, and counts the runs that were given it.
type slowStopper struct {
	needs    time.Duration
	finished atomic.Int32
}

func (*slowStopper) Check(json.RawMessage) error { return nil }

func (s *slowStopper) Run(ctx context.Context, c cluster.Claim) error {
	<-ctx.Done()
	select {
	case <-time.After(s.needs):
		s.finished.Add(1)
	case <-c.Held.Done():
	}
	return nil
}

// A node has more resources than move at once, so some are stopped only when DrainTimeout is over.
func TestALeavingNodeGivesEveryRunnerItsGrace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const resources = 300
		r, runner := newRig(t, resources), &slowStopper{needs: 29 * time.Second}
		var stuck atomic.Int32
		a := r.start("a", clustertest.Network{}, func(_ *rigNode, c *cluster.Config) {
			c.Runners, c.StopGrace, c.Self.NoBalance = map[string]cluster.Runner{"x": runner}, 30*time.Second, true
			c.Observe = func(e cluster.Event) {
				if e.Type == cluster.Stuck {
					stuck.Add(1)
				}
			}
		})
		time.Sleep(5 * time.Second)
		b := r.start("b", clustertest.Network{})
		time.Sleep(5 * time.Second)
		a.leave()
		time.Sleep(55 * time.Second)
		if runner.finished.Load() != resources || stuck.Load() != 0 || r.running("b") != resources {
			t.Errorf("of %d runners, %d had their grace, %d were called stuck, and %d have moved",
				resources, runner.finished.Load(), stuck.Load(), r.running("b"))
		}
		r.end(a, b)
	})
}
