package metrics

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/drm-cluster/drm/internal/control"
)

// KindMetrics is one node's metrics in a registry of its own. All methods may be called concurrently; none blocks.
type KindMetrics struct {
	*Metrics
	kinds     []string
	resources resourceMetrics
}

// AddKinds registers the metrics of resources and sinks with a node's metrics.
func AddKinds(node *Metrics, kinds []string) *KindMetrics {
	node.Know(kinds, control.ConnectionStates())
	kinds = slices.Sorted(slices.Values(kinds))
	return &KindMetrics{Metrics: node, kinds: kinds, resources: newResourceMetrics(promauto.With(node.Registry()), kinds)}
}
