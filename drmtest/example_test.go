package drmtest_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/drmtest"
)

// When a node dies, the other node takes over its resource.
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

// hold is the program's handler for jobs.
func hold(ctx context.Context, _ *drm.Resource) error {
	<-ctx.Done()
	return nil
}

// The example runs TestTakeover, a typical test of a user's program.
func Example() {
	fmt.Println(runQuietly(TestTakeover))
	// Output: true
}
