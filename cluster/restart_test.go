package cluster_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// A restart lets the run finish its work under the claim. A repeated request does not restart the next run.
func TestRestartIsGracefulAndHappensOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, a, runner := startFinishing(t)
		before, _ := r.memory.Get(cluster.ClaimPath(rigKey(0)))
		for range 2 {
			if err := a.loop.Restart(t.Context(), rigKey(0), before.Rev+1); err != nil {
				t.Fatal(err)
			}
			time.Sleep(20 * time.Second)
		}
		if n := len(runner.ended); n != 1 {
			t.Errorf("%d runs were stopped; want 1", n)
		} else if err := <-runner.ended; err != nil {
			t.Errorf("the run was cut off: %v", err)
		}
		if after, _, _ := a.loop.Resource(t.Context(), rigKey(0)); after.Epoch <= before.Rev || after.State != "running" {
			t.Errorf("after the restart of epoch %d: %+v", before.Rev, after)
		}
		r.end(a)
	})
}
