package drmtest_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/drmtest"
)

func TestKillRunsNoCleanupOfCron(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		var started, cleaned atomic.Int32
		results := make(chan error, 2)
		runCron := func(n *drm.Node) {
			go func() {
				results <- n.Cron(t.Context(), "report", "@every 10s", func(ctx context.Context, _ time.Time) error {
					started.Add(1)
					defer cleaned.Add(1)
					return holdLockUntilDone(ctx, 0)
				})
			}()
		}
		a := c.Start("a", runCron)
		time.Sleep(15 * time.Second)
		c.Start("b", runCron)
		a.Kill()
		time.Sleep(30 * time.Second)
		if err := <-results; !errors.Is(err, drm.ErrClosed) || started.Load() != 2 || cleaned.Load() != 0 {
			t.Errorf("Cron returned %v; %d runs started, and %d cleaned up", err, started.Load(), cleaned.Load())
		}
	})
}

// A call that is still blocked when the bubble ends makes it panic.
func TestPendingCallsEndWithTheTest(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		killed, cut := c.Start("killed", nil), c.Start("cut", nil)
		killed.Kill()
		cut.Cut()
		results := make(chan error, 2)
		go func() { results <- killed.Lock(t.Context(), "x", func(context.Context, int64) error { return nil }) }()
		go func() { results <- cut.Put(context.Background(), "job", "x", nil) }()
		time.Sleep(time.Millisecond)
		if len(results) > 0 {
			t.Errorf("a call is not pending: %v", <-results)
		}
	})
}
