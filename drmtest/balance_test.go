package drmtest_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/drmtest"
)

// Each node's surplus is less than the weight of one resource here, and one pinned resource makes the cluster mixed.
func TestJoinTakesHeavyResourcesInMixedCluster(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		const resources = 20
		handle := func(n *drm.Node) { n.HandleFunc("job", rest) }
		for i := range 5 {
			c.Start(fmt.Sprint("n", i), handle)
		}
		time.Sleep(5 * time.Second)
		c.Put("job", "pinned", `{"requires":{"node":"n0"}}`)
		for i := range resources {
			c.Put("job", fmt.Sprint(i), `{"weight":10}`)
		}
		time.Sleep(time.Minute)
		late, held := c.Start("late", handle), 0
		time.Sleep(2 * time.Minute)
		for i := range resources {
			if c.Holder("job", fmt.Sprint(i)) == late {
				held++
			}
		}
		if held < 3 {
			t.Errorf("the new node holds %d of %d resources, want at least 3", held, resources)
		}
	})
}
