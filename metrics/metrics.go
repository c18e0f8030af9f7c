// Package metrics exports the Prometheus metrics of a node, and of its built-in kinds and sinks. It promises nothing:
// programs get them from [github.com/drm-cluster/drm.Node.Handler].
//
// Counters and histograms are updated by cluster events (Observe), etcd requests (Request, WatchRestart), state writes
// (Wrote) and log lines (CountLogs). Gauges are read at scrape time (Collect). Except in CollectResources, no series is
// per resource, and every label but crashed_node and schedule has a fixed set of values; any other value is counted as
// "other". Series with known labels start at 0, so that Prometheus sees their first increase.
//
// Metrics named drm_cluster_* describe the whole cluster and are the same on every node: aggregate them with max, not
// sum. All others describe only this node.
package metrics

import (
	"context"
	"log/slog"
	"net/http"
	"runtime"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// Options configures New.
type Options struct {
	Version  string // the program's version, such as v1.2.3; optional
	Revision string // the program's source revision; optional
	// Log receives errors from gathering metrics. It may be nil.
	Log *slog.Logger
	// DroppedLogs returns the number of dropped log lines. It may be nil.
	DroppedLogs func() int64
	// CertificateExpiry returns when the etcd client certificate expires, or the zero time. RecentCrashes returns the
	// number of recent crashes by node. Each may be nil, and is called at every scrape after Collect.
	CertificateExpiry func() time.Time
	RecentCrashes     func() map[string]int
}

// Metrics is one node's metrics in a registry of its own. All methods may be called concurrently; none blocks.
type Metrics struct {
	registry *prometheus.Registry
	process  *prometheus.Registry // Go runtime and process metrics, which a program may already export
	kinds    []string
	states   []string
	log      *slog.Logger
	options  Options

	events      eventMetrics
	store       storeMetrics
	stateWrites stateMetrics
	logLines    *prometheus.CounterVec
}

// New returns metrics in which all known series are 0.
func New(o Options) *Metrics {
	m := &Metrics{
		registry: prometheus.NewRegistry(), process: prometheus.NewRegistry(),
		log: o.Log, options: o,
	}
	if m.log == nil {
		m.log = slog.New(slog.DiscardHandler)
	}
	m.process.MustRegister(
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
	)
	with := promauto.With(m.registry)
	registerBuildInfo(with, o)
	m.events = newEventMetrics(with)
	m.store = newStoreMetrics(with)
	m.stateWrites = newStateMetrics(with)
	m.logLines = newCounters(with, "drm_log_messages_total", "Log lines, by level.", "level", logLevels)
	countDroppedLogs(with, o.DroppedLogs)
	return m
}

// Know registers the kinds that the program handles, and the states that they report beside those of package cluster.
// Others are counted as "other", because users choose the names, and label values must be bounded. Call it before
// Collect.
func (m *Metrics) Know(kinds, states []string) {
	m.kinds = slices.Compact(slices.Sorted(slices.Values(append(m.kinds, kinds...))))
	m.states = append(m.states, states...)
	for _, kind := range kinds {
		m.events.starts.WithLabelValues(kind)
		m.events.failures.WithLabelValues(kind)
		m.events.stopErrors.WithLabelValues(kind)
	}
}

// Registry returns the registry of drm's metrics. Callers may register more.
func (m *Metrics) Registry() *prometheus.Registry { return m.registry }

// Handler serves the metrics in the format that the scraper negotiates; native histograms need protobuf. If some
// metrics can't be gathered, it serves the rest.
func (m *Metrics) Handler() http.Handler {
	return promhttp.HandlerFor(prometheus.Gatherers{m.registry, m.process}, promhttp.HandlerOpts{
		ErrorLog:       slog.NewLogLogger(m.log.Handler(), slog.LevelError),
		ErrorHandling:  promhttp.ContinueOnError,
		CoalesceGather: true,
		// Prometheus prefers OpenMetrics.
		EnableOpenMetrics: true,
	})
}

// registerBuildInfo registers drm_build_info.
func registerBuildInfo(with promauto.Factory, o Options) {
	with.NewGauge(prometheus.GaugeOpts{
		Name: "drm_build_info",
		Help: "Always 1; the labels identify the build.",
		ConstLabels: prometheus.Labels{
			"version": o.Version, "revision": o.Revision, "goversion": runtime.Version(),
		},
	}).Set(1)
}

// Name registers drm_node_info with the node's ID. Call it once.
func (m *Metrics) Name(node string) {
	promauto.With(m.registry).NewGauge(prometheus.GaugeOpts{
		Name:        "drm_node_info",
		Help:        "Always 1; the label is the node's ID.",
		ConstLabels: prometheus.Labels{"node": node},
	}).Set(1)
}

// collector emits metrics that are computed at each scrape. It lists them in descs, so that the registry can refuse a
// name that is used twice.
type collector struct {
	prometheus.CollectorFunc
	descs []*prometheus.Desc
}

// registerCollector registers the metrics descs, which collect emits at each scrape.
func registerCollector(to prometheus.Registerer, collect prometheus.CollectorFunc, descs ...*prometheus.Desc) {
	to.MustRegister(collector{collect, descs})
}

// Describe implements prometheus.Collector.
func (c collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range c.descs {
		ch <- d
	}
}

// otherLabel replaces every label value that is not known in advance.
const otherLabel = "other"

// knownLabel returns value if it is in the set, else "other".
func knownLabel(value string, set []string) string {
	if slices.Contains(set, value) {
		return value
	}
	return otherLabel
}

// newCounters registers a counter vector with one label, and initializes the series for values to 0.
func newCounters(with promauto.Factory, name, help, label string, values []string) *prometheus.CounterVec {
	vec := with.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{label})
	for _, v := range values {
		vec.WithLabelValues(v)
	}
	return vec
}

// newCounter registers a counter without labels.
func newCounter(with promauto.Factory, name, help string) prometheus.Counter {
	return with.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
}

// newHistograms registers a vector of duration histograms with one label, and initializes the series for values.
func newHistograms(with promauto.Factory, name, help, label string, values []string) *prometheus.HistogramVec {
	vec := with.NewHistogramVec(durationOpts(name, help), []string{label})
	for _, v := range values {
		vec.WithLabelValues(v)
	}
	return vec
}

// durationOpts returns the options for a histogram of seconds that is both classic and native. The classic buckets span
// 1 ms to 60 s and work with every Prometheus. The native buckets are at most 10 % wide.
func durationOpts(name, help string) prometheus.HistogramOpts {
	return prometheus.HistogramOpts{
		Name:                        name,
		Help:                        help,
		Buckets:                     []float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60},
		NativeHistogramBucketFactor: 1.1,
		// The expected range, microseconds to minutes, fits in this limit.
		NativeHistogramMaxBucketNumber: 200,
	}
}

var logLevels = []string{"debug", "info", "warn", "error"}

// countDroppedLogs exports how many log lines were dropped.
func countDroppedLogs(with promauto.Factory, dropped func() int64) {
	if dropped == nil {
		dropped = func() int64 { return 0 }
	}
	with.NewCounterFunc(prometheus.CounterOpts{
		Name: "drm_log_messages_dropped_total", Help: "Log lines dropped because the log was blocked, too slow or failing.",
	}, func() float64 { return float64(dropped()) })
}

// CountLogs returns a handler that counts log lines by level and passes them to next. Lines below next's level are not
// counted.
func (m *Metrics) CountLogs(next slog.Handler) slog.Handler {
	return countingHandler{next, m.logLines}
}

// countingHandler is a slog.Handler that counts records by level.
type countingHandler struct {
	slog.Handler
	logged *prometheus.CounterVec
}

// Handle counts the record and passes it on.
func (h countingHandler) Handle(ctx context.Context, r slog.Record) error {
	h.logged.WithLabelValues(levelLabel(r.Level)).Inc()
	return h.Handler.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (h countingHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return countingHandler{h.Handler.WithAttrs(attrs), h.logged}
}

// WithGroup implements slog.Handler.
func (h countingHandler) WithGroup(name string) slog.Handler {
	return countingHandler{h.Handler.WithGroup(name), h.logged}
}

// levelLabel rounds a level down to one that has a name: a custom level of 6 is a warning.
func levelLabel(l slog.Level) string {
	switch {
	case l < slog.LevelInfo:
		return "debug"
	case l < slog.LevelWarn:
		return "info"
	case l < slog.LevelError:
		return "warn"
	}
	return "error"
}
