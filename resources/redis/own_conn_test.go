//go:build e2e

package redis

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// steppedContext is a context whose end reaches its dependents only when the test says so. An ordinary context notifies
// them one after another, in any order.
type steppedContext struct {
	context.Context

	mu         sync.Mutex
	dependents []*func() // derived contexts and callbacks, oldest first
}

// Value hides the parent from package context, which therefore calls AfterFunc.
func (*steppedContext) Value(any) any { return nil }

// AfterFunc registers a dependent.
func (c *steppedContext) AfterFunc(notify func()) (stop func() bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dependents = append(c.dependents, &notify)
	return func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		before := len(c.dependents)
		c.dependents = slices.DeleteFunc(c.dependents, func(d *func()) bool { return d == &notify })
		return len(c.dependents) < before
	}
}

// notifyNewest tells the newest dependent of the end, and reports whether there was one.
func (c *steppedContext) notifyNewest() bool {
	c.mu.Lock()
	n := len(c.dependents)
	if n == 0 {
		c.mu.Unlock()
		return false
	}
	notify := *c.dependents[n-1]
	c.dependents = c.dependents[:n-1]
	c.mu.Unlock()
	notify()
	return true
}

// A stop closes the connection of a blocked read. That is no failure, even if nothing else has learned of the stop yet.
func TestStopIsNoLostConnection(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{modeStream, modeList} {
		t.Run(mode, func(t *testing.T) {
			w, ctx := newStreamFixture(t), &steppedContext{}
			spec := fmt.Sprintf(`{"url": %q, "mode": %q, %[2]q: {"key": "s", "block": "1m"}}`, w.URL(), mode)
			h := w.node.hold("a", spec, w.newClaim("a"), func(parent context.Context, _ *cluster.Claim) context.Context {
				ctx.Context = parent
				return ctx
			})
			w.awaitBlockedRead()
			h.cancel(cluster.ErrMoving)
			ctx.notifyNewest() // closes the connection
			wait.Until(t, "the end of the run, or a failure", func() bool {
				for len(h.conditions) > 0 {
					if c := <-h.conditions; c.State == control.StateBackingOff {
						t.Errorf("want no failure for a stop, got %s: %v", c.State, c.Err)
					}
				}
				return len(h.result) > 0 || t.Failed()
			})
			for ctx.notifyNewest() {
			}
		})
	}
}
