package cluster_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/base/limit"
)

// A node claims single resources while its CPU is overloaded, and the others afterwards.
func TestOverloadedNodeClaimsSlowly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const resources, overload = 200, 10 * time.Second
		r, began := newRig(t, resources), time.Now()
		cpu := limit.NewCPU(func() uint64 { return uint64(min(time.Since(began), overload)) })
		time.Sleep(time.Second)
		defer r.end(r.start("a", clustertest.Network{}, func(n *rigNode, _ *cluster.Config) { n.cpu = cpu }))
		if time.Sleep(overload); r.running("a") < 10 || r.running("a") > 20 {
			t.Errorf("want one or two starts a second for %v, got %d", overload, r.running("a"))
		}
		if time.Sleep(5 * time.Second); r.running("a") != resources {
			t.Errorf("want all %d resources after the overload, got %d", resources, r.running("a"))
		}
	})
}
