package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/drm-cluster/drm/state"
)

// kept are the metrics of what holders keep in the store.
type kept struct {
	writes *prometheus.HistogramVec
	fenced prometheus.Counter
}

func newKept(with promauto.Factory) kept {
	return kept{
		writes: Histograms(with, "drm_state_write_duration_seconds",
			"Latency of writes of resource state; fenced means that another node already held the resource.",
			"result", state.Results()),
		fenced: Counter(with, "drm_fence_rejected_total",
			"Writes that etcd rejected because another node already held the resource."),
	}
}

// Wrote tells of one write of what a holder keeps: what became of it, one of state.Results, and how long it took.
func (m *Metrics) Wrote(result string, took time.Duration) {
	m.kept.writes.WithLabelValues(Known(result, state.Results())).Observe(took.Seconds())
	if result == state.Fenced {
		m.kept.fenced.Inc()
	}
}
