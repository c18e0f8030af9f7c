// Package metrics exports the Prometheus metrics of the built-in kinds and sinks, in addition to those that package drm
// exports for every node. Programs get them with [github.com/drm-cluster/drm/kinds.Add].
package metrics

import (
	"log/slog"
	"slices"

	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/drm-cluster/drm/internal/node/metrics"
	"github.com/drm-cluster/drm/resources"
)

// Options configures New.
type Options struct {
	Node     string // the node's ID; required
	Version  string // the program's version, such as v1.2.3; optional
	Revision string // the program's source revision; optional
	// Kinds are the kinds that the program handles. Other kinds are counted as "other", because users choose kind names
	// and label values must be bounded.
	Kinds []string
	// Log receives errors from gathering metrics. It may be nil.
	Log *slog.Logger
}

// Metrics is one node's metrics in a registry of its own. All methods may be called concurrently; none blocks.
type Metrics struct {
	*metrics.Metrics
	kinds     []string
	resources resourceMetrics
}

// New returns metrics in which all known series are 0.
//
// Deprecated: A node makes its own metrics; use drm.Node.Handler or drm.Options.Registerer.
func New(o Options) *Metrics {
	return Add(metrics.New(metrics.Options{Node: o.Node, Version: o.Version, Revision: o.Revision, Log: o.Log}), o.Kinds)
}

// Add registers the metrics of resources and sinks with a node's metrics. Package kinds calls it; other modules can't,
// because its parameter has an internal type.
func Add(node *metrics.Metrics, kinds []string) *Metrics {
	node.Know(kinds, resources.States())
	kinds = slices.Sorted(slices.Values(kinds))
	return &Metrics{Metrics: node, kinds: kinds, resources: newResourceMetrics(promauto.With(node.Registry()), kinds)}
}

// Aliases for the helpers of internal/node/metrics.
var (
	knownLabel    = metrics.KnownLabel
	newCounter    = metrics.NewCounter
	newCounters   = metrics.NewCounters
	newHistograms = metrics.NewHistograms
	durationOpts  = metrics.DurationOpts
)
