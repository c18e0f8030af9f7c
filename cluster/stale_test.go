package cluster_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
)

func TestAStaleViewSaysSo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 4)
		a, b := r.start("a", clustertest.Network{}), r.start("b", clustertest.Network{})
		expectFresh := func(when string) {
			t.Helper()
			if info, _ := a.loop.Cluster(t.Context()); info.Stale != nil || info.Held != 4 || a.loop.Stats().Stale != nil {
				t.Errorf("%s, %d are held and the view is stale: %v", when, info.Held, info.Stale)
			}
		}
		time.Sleep(10 * time.Second)
		expectFresh("at first")

		began := time.Now()
		a.Cut(true)
		time.Sleep(time.Minute)
		info, _ := a.loop.Cluster(t.Context())
		stale := a.loop.Stats().Stale
		if stale == nil || !stale.Stopped || stale.Since.After(began) || stale.Since.Before(began.Add(-time.Second)) {
			t.Errorf("a minute after %v, the gauges say %+v", began, stale)
		}
		if info.Stale == nil || info.Held != 0 || info.Nodes[0].State != "unknown" || info.Nodes[1].State != "unknown" {
			t.Errorf("the cluster is %+v", info)
		}
		resources, _ := a.loop.Resources(t.Context(), "", cluster.Key{}, 10)
		for _, resource := range resources {
			if resource.State != "unknown" {
				t.Errorf("%s is %s", resource.Key, resource.State)
			}
		}
		a.Cut(false)
		time.Sleep(30 * time.Second)
		expectFresh("afterwards")
		r.end(a, b)
	})
}

// A stall of 3.2 s stops nothing and is not reported, whenever it begins, and however small the leases are.
func TestAShortStallCostsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1)
		a := r.start("a", clustertest.Network{}, func(_ *rigNode, c *cluster.Config) { c.ClaimsPerLease = cluster.MaxCommit })
		for i := range 10 {
			time.Sleep(5*time.Second + time.Duration(i)*110*time.Millisecond)
			r.memory.Stall(3200 * time.Millisecond)
			time.Sleep(3200 * time.Millisecond)
			if stale := a.loop.Stats().Stale; stale != nil {
				t.Error(stale)
			}
		}
		r.end(a)
		if runs := r.runs["r0"]; runs != 1 {
			t.Errorf("the resource was run %d times", runs)
		}
	})
}

// An election takes up to two election timeouts.
func TestTrustOutlastsALongElection(t *testing.T) {
	for _, election := range []time.Duration{2 * time.Second, 5 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1)
			r.memory.Adjust(func(s *clustertest.Settings) { s.MinTTL, s.Election = election*3/2, election })
			a := r.start("a", clustertest.Network{})
			time.Sleep(10400 * time.Millisecond)
			r.memory.ChangeLeader(2*election + 500*time.Millisecond)
			time.Sleep(time.Minute)
			r.end(a)
			if runs := r.runs["r0"]; runs != 1 {
				t.Errorf("under an election timeout of %v the resource was run %d times", election, runs)
			}
		})
	}
}
