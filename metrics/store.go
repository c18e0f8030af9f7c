package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/state"
)

// OpRenew is the operation that renews leases. Its latency has a separate histogram.
const OpRenew = "renew"

// Label values of the etcd metrics.
var (
	// StoreOps are the etcd operations other than OpRenew.
	StoreOps     = []string{"auth", "check", "commit", "grant", "list", "read", "revoke"}
	watchReasons = []string{"compacted", "lost", "silent", "behind", "no_leader", "auth", "restored"}
)

// storeMetrics are the metrics of etcd requests and of etcd's size.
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

// newStoreMetrics registers the etcd metrics.
func newStoreMetrics(with promauto.Factory) storeMetrics {
	return storeMetrics{
		requests: newHistograms(with, "drm_etcd_request_duration_seconds",
			"Latency of etcd requests, including failed ones and excluding lease renewals.", "op", StoreOps),
		errors: newCounters(with, "drm_etcd_request_errors_total",
			"Requests to etcd that failed or timed out.", "op",
			append([]string{OpRenew}, StoreOps...)),
		keepalive: with.NewHistogram(durationOpts("drm_lease_keepalive_duration_seconds",
			"Latency of lease renewals.")),
		restarts: newCounters(with, "drm_watch_restarts_total",
			"Restarts of the etcd watch.", "reason", watchReasons),
		reconciles: newCounter(with, "drm_reconciles_total",
			"Background listings that verify the watched state."),
		usedBytes: with.NewGauge(prometheus.GaugeOpts{
			Name: "drm_etcd_used_bytes", Help: "Space in use in etcd's database.",
		}),
		fileBytes: with.NewGauge(prometheus.GaugeOpts{
			Name: "drm_etcd_file_bytes",
			Help: "Size of etcd's database file, including free space.",
		}),
		quotaBytes: with.NewGauge(prometheus.GaugeOpts{
			Name: "drm_etcd_quota_bytes",
			Help: "Size limit of etcd's database; 0 if etcd has none or does not report it, as before 3.6.",
		}),
	}
}

// Request records one etcd request, successful or not. op is OpRenew or one of StoreOps. Renewals have their own
// histogram: they are by far the most frequent requests, and their latency decides whether the node is fenced.
func (m *Metrics) Request(op string, took time.Duration, err error) {
	if op == OpRenew {
		m.store.keepalive.Observe(took.Seconds())
	} else {
		op = knownLabel(op, StoreOps)
		m.store.requests.WithLabelValues(op).Observe(took.Seconds())
	}
	if err != nil {
		m.store.errors.WithLabelValues(op).Inc()
	}
}

// WatchRestart records a restart of the etcd watch. reason is compacted, lost, silent, behind, no_leader, auth or
// restored. The reason "reconcile" instead records a background listing, during which the watch continues.
func (m *Metrics) WatchRestart(reason string) {
	if reason == "reconcile" {
		m.store.reconciles.Inc()
		return
	}
	m.store.restarts.WithLabelValues(knownLabel(reason, watchReasons)).Inc()
}

// Space records the bytes in use, the file size and the quota of etcd's database. 0 means unknown.
func (m *Metrics) Space(used, file, quota int64) {
	m.store.usedBytes.Set(float64(used))
	m.store.fileBytes.Set(float64(file))
	m.store.quotaBytes.Set(float64(quota))
}

// CollectAlarm registers drm_etcd_alarm. readAlarm returns the name of etcd's alarm or "", and must not block.
func CollectAlarm(m *Metrics, readAlarm func() string) {
	for _, name := range control.Alarms {
		promauto.With(m.registry).NewGaugeFunc(prometheus.GaugeOpts{
			Name: "drm_etcd_alarm", Help: "1 while etcd has raised the alarm and rejects writes, else 0.",
			ConstLabels: prometheus.Labels{"alarm": name},
		}, func() float64 { return boolToFloat(readAlarm() == name) })
	}
}

var endpointDesc = newGaugeDesc("drm_etcd_endpoint_up",
	"1 if the endpoint of etcd works, 0 if it is down, has no leader, refuses new TLS connections or belongs to another etcd cluster.", "endpoint")

// CollectEndpoints registers drm_etcd_endpoint_up. read returns lease.Store.EndpointErrors, and must not block.
func CollectEndpoints(m *Metrics, read func() map[string]error) {
	registerCollector(m.registry, func(ch chan<- prometheus.Metric) {
		for endpoint, err := range read() {
			ch <- prometheus.MustNewConstMetric(endpointDesc, prometheus.GaugeValue, boolToFloat(err == nil), endpoint)
		}
	}, endpointDesc)
}

// stateMetrics are the metrics of the state that holders store in etcd.
type stateMetrics struct {
	writes *prometheus.HistogramVec
	fenced prometheus.Counter
}

func newStateMetrics(with promauto.Factory) stateMetrics {
	return stateMetrics{
		writes: newHistograms(with, "drm_state_write_duration_seconds",
			"Latency of writes of resource state; fenced means that another node already held the resource.",
			"result", state.Results()),
		fenced: newCounter(with, "drm_fence_rejected_total",
			"Writes that etcd rejected because another node already held the resource."),
	}
}

// Wrote records one write of a resource's state. result is one of state.Results.
func (m *Metrics) Wrote(result string, took time.Duration) {
	m.stateWrites.writes.WithLabelValues(knownLabel(result, state.Results())).Observe(took.Seconds())
	if result == state.Fenced {
		m.stateWrites.fenced.Inc()
	}
}
