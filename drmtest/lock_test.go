package drmtest_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/drmtest"
)

func TestNestedLockFailsAtOnce(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		n, elsewhere := c.Start("a", nil), drmtest.New(t).Start("a", nil)
		noop := func(context.Context, int64) error { return nil }
		var detached context.Context
		err := n.Lock(t.Context(), "x", func(ctx context.Context, _ int64) error {
			return n.TryLock(ctx, "y", func(ctx context.Context, _ int64) error {
				detached = context.WithoutCancel(ctx)
				ctx, cancel := context.WithTimeout(detached, time.Minute)
				defer cancel()
				for _, err := range []error{n.Lock(ctx, "x", nil), n.Lock(ctx, "y", nil), n.TryLock(ctx, "x", nil)} {
					if !errors.Is(err, drm.ErrLocked) || ctx.Err() != nil {
						t.Errorf("a nested call returned %v", err)
					}
				}
				return elsewhere.Lock(ctx, "x", noop)
			})
		})
		if err := errors.Join(err, n.Lock(detached, "x", noop)); err != nil {
			t.Error(err)
		}
	})
}
