// Package metrics tells Prometheus how a node fares that runs the built-in kinds: what every node counts, which package
// drm does by itself, and what resources and sinks do (Meter).
package metrics

import (
	"log/slog"
	"slices"

	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/drm-cluster/drm/internal/metrics"
	"github.com/drm-cluster/drm/resources"
)

// Options says whose metrics they are.
type Options struct {
	Node     string // required: the node's id
	Version  string // of the program, such as v1.2.3; empty: unknown
	Revision string // of its source; empty: unknown
	// Kinds are the kinds that the program knows. A resource of any other is counted as kind "other": kinds are
	// written by users, and a label must be bounded.
	Kinds []string
	// Log is told of what can't be gathered; nil: nobody is.
	Log *slog.Logger
}

// Metrics is one node's metrics in a registry of its own. All methods may be called concurrently; none blocks.
type Metrics struct {
	*metrics.Metrics
	kinds     []string
	resources resourceMetrics
}

// New returns metrics in which everything that is known in advance stands at 0.
//
// Deprecated: A node makes its own metrics; use drm.Node.Handler or drm.Options.Registerer.
func New(o Options) *Metrics {
	return Add(metrics.New(metrics.Options{Node: o.Node, Version: o.Version, Revision: o.Revision, Log: o.Log}), o.Kinds)
}

// Add has what resources and sinks do counted beside what the node tells of itself. Package kinds calls it; other
// modules can't, because its parameter has an internal type.
func Add(node *metrics.Metrics, kinds []string) *Metrics {
	node.Know(kinds, resources.States())
	kinds = slices.Sorted(slices.Values(kinds))
	return &Metrics{Metrics: node, kinds: kinds, resources: newResourceMetrics(promauto.With(node.Registry()), kinds)}
}

// As the files of this package call them.
var (
	knownLabel    = metrics.Known
	newCounter    = metrics.Counter
	newCounters   = metrics.Counters
	newHistograms = metrics.Histograms
	durationOpts  = metrics.Durations
)
