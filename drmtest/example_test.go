package drmtest_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/drmtest"
)

// What one node held when it died, the other one holds.
func TestTakeover(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		handle := func(n *drm.Node) { n.HandleFunc("job", hold) }
		c.Start("a", handle)
		c.Start("b", handle)
		c.Put("job", "daily", `{}`)
		first := c.Await("job", "daily")
		first.Kill()
		if second := c.Await("job", "daily"); second == first {
			t.Errorf("%s holds it though it is dead", second.ID())
		}
	})
}

// hold is what the program does with a job.
func hold(ctx context.Context, _ *drm.Resource) error {
	<-ctx.Done()
	return nil
}

// TestTakeover, of this file, is a test as users write them.
func Example() {
	fmt.Println(runQuietly(TestTakeover))
	// Output: true
}
