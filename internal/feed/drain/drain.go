// Package drain tells a run that its node has begun to leave, which may be long before the run is stopped.
//
// Every node imports it, so it must not import the kinds: their modules would appear in the go.sum of all programs.
package drain

import (
	"context"

	"github.com/drm-cluster/drm/internal/base/times"
)

// key is the context key of a channel that is closed when the node begins to leave.
type key struct{}

// MarkContext returns the context of a node's loop with a value that the node's runs inherit.
func MarkContext(loop context.Context) context.Context {
	return context.WithValue(loop, key{}, loop.Done())
}

// HasBegun reports whether the node of a run is leaving.
func HasBegun(run context.Context) bool {
	done, _ := run.Value(key{}).(<-chan struct{})
	return times.IsClosed(done)
}
