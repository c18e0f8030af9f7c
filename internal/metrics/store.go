package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/drm-cluster/drm/state"
)

// OpRenew is the one of what is asked of the store that has metrics of its own.
const OpRenew = "renew"

// The values that labels of the store take, OpRenew aside.
var (
	// StoreOps are what else is asked.
	StoreOps     = []string{"auth", "check", "commit", "grant", "list", "read", "revoke"}
	watchReasons = []string{"compacted", "lost", "silent", "no_leader", "auth", "restored"}
)

// storeMetrics are the metrics of what is asked of etcd.
type storeMetrics struct {
	requests   *prometheus.HistogramVec
	errors     *prometheus.CounterVec
	keepalive  prometheus.Histogram
	restarts   *prometheus.CounterVec
	reconciles prometheus.Counter
	usedBytes  prometheus.Gauge
	fileBytes  prometheus.Gauge
	quotaBytes prometheus.Gauge
}

func newStoreMetrics(with promauto.Factory) storeMetrics {
	return storeMetrics{
		requests: Histograms(with, "drm_etcd_request_duration_seconds",
			"Latency of etcd requests, including failed ones and excluding lease renewals.", "op", StoreOps),
		errors: Counters(with, "drm_etcd_request_errors_total",
			"Requests to etcd that failed or timed out.", "op",
			append([]string{OpRenew}, StoreOps...)),
		keepalive: with.NewHistogram(Durations("drm_lease_keepalive_duration_seconds",
			"Latency of lease renewals.")),
		restarts: Counters(with, "drm_watch_restarts_total",
			"Restarts of the etcd watch.", "reason", watchReasons),
		reconciles: Counter(with, "drm_reconciles_total",
			"Background listings that verify the watched state."),
		usedBytes: with.NewGauge(prometheus.GaugeOpts{
			Name: "drm_etcd_used_bytes", Help: "Space in use in etcd's database.",
		}),
		fileBytes: with.NewGauge(prometheus.GaugeOpts{
			Name: "drm_etcd_file_bytes",
			Help: "Size of etcd's database file, including free space. At the quota, etcd rejects writes until it is defragmented.",
		}),
		quotaBytes: with.NewGauge(prometheus.GaugeOpts{
			Name: "drm_etcd_quota_bytes",
			Help: "Size limit of etcd's database; 0 if etcd does not report it, as before 3.6.",
		}),
	}
}

// Request tells of one request to etcd, answered or not. Known ops are auth, check, commit, grant, list, read,
// renew and revoke. Renewals have a histogram of their own: they are the most frequent by far, and the only ones whose
// latency decides whether the node may go on.
func (m *Metrics) Request(op string, took time.Duration, err error) {
	if op == OpRenew {
		m.store.keepalive.Observe(took.Seconds())
	} else {
		op = Known(op, StoreOps)
		m.store.requests.WithLabelValues(op).Observe(took.Seconds())
	}
	if err != nil {
		m.store.errors.WithLabelValues(op).Inc()
	}
}

// WatchRestart tells that the watch was begun anew, and why: compacted, lost, silent, no_leader, auth or restored.
// "reconcile" tells that it goes on, and that everything is listed beside it.
func (m *Metrics) WatchRestart(reason string) {
	if reason == "reconcile" {
		m.store.reconciles.Inc()
		return
	}
	m.store.restarts.WithLabelValues(Known(reason, watchReasons)).Inc()
}

// Space tells how many bytes of etcd's database are in use, how many it has, and how many it may have; 0: not known.
func (m *Metrics) Space(used, file, quota int64) {
	m.store.usedBytes.Set(float64(used))
	m.store.fileBytes.Set(float64(file))
	m.store.quotaBytes.Set(float64(quota))
}

// stateMetrics are the metrics of what holders keep in the store.
type stateMetrics struct {
	writes *prometheus.HistogramVec
	fenced prometheus.Counter
}

func newStateMetrics(with promauto.Factory) stateMetrics {
	return stateMetrics{
		writes: Histograms(with, "drm_state_write_duration_seconds",
			"Latency of writes of resource state; fenced means that another node already held the resource.",
			"result", state.Results()),
		fenced: Counter(with, "drm_fence_rejected_total",
			"Writes that etcd rejected because another node already held the resource."),
	}
}

// Wrote tells of one write of what a holder keeps: what became of it, one of state.Results, and how long it took.
func (m *Metrics) Wrote(result string, took time.Duration) {
	m.stateWrites.writes.WithLabelValues(Known(result, state.Results())).Observe(took.Seconds())
	if result == state.Fenced {
		m.stateWrites.fenced.Inc()
	}
}
