// Package clocked simulates the context of a process that resumes from a pause: its trust deadline has passed, but no
// timer has cancelled it yet.
package clocked

import (
	"context"
	"sync/atomic"

	"github.com/drm-cluster/drm/cluster"
)

// Context is a context whose Err returns cluster.ErrTrustEnded once Over is set. Setting Over does not close Done.
type Context struct {
	context.Context
	Over atomic.Bool
}

// Err implements context.Context.
func (c *Context) Err() error {
	if c.Over.Load() {
		return cluster.ErrTrustEnded
	}
	return c.Context.Err()
}
