// Package metrics tells Prometheus how a node fares, whatever kinds it runs.
//
// Counters and histograms are fed as things happen: by the events of package cluster (Observe), by the store
// (Request, WatchRestart), by what holders keep (Wrote) and by the log (CountLogs). Package metrics outside of internal
// adds what the built-in kinds and sinks do. Gauges are read when Prometheus asks (Collect). Nothing is kept per
// resource, and every label but crashed_node takes its values from a set that is known in advance; what falls outside
// is counted as "other". Series whose labels are known exist from the start with the value 0, so that a first increase is seen as
// one.
//
// Names that begin with drm_cluster_ are the whole cluster as this node sees it: the same on every node, to be
// taken with max, never summed. All others are about this node alone. docs/metrics.md lists every one.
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

// Options says whose metrics they are.
type Options struct {
	Node     string // the node's id; empty: Name says it
	Version  string // of the program, such as v1.2.3; empty: unknown
	Revision string // of its source; empty: unknown
	// Kinds are the kinds that the program knows. A resource of any other is counted as kind "other": kinds are
	// written by users, and a label must be bounded.
	Kinds []string
	// Log is told of what can't be gathered; nil: nobody is.
	Log *slog.Logger
	// DroppedLogs returns how many log lines were dropped; nil: none ever are.
	DroppedLogs func() int64
	// CertificateExpiry returns when the etcd client certificate expires, or the zero time. RecentCrashes returns the
	// number of recent crashes by node. Each may be nil, and is called at every scrape after Collect.
	CertificateExpiry func() time.Time
	RecentCrashes     func() map[string]int
	// States are the words that the kinds have for how a resource fares, beside those of package cluster.
	States []string
}

// Metrics is one node's metrics in a registry of its own. All methods may be called concurrently; none blocks.
type Metrics struct {
	registry *prometheus.Registry
	process  *prometheus.Registry // Go's own figures, which a program may have already
	kinds    []string
	states   []string
	log      *slog.Logger
	options  Options

	events      eventMetrics
	store       storeMetrics
	stateWrites stateMetrics
	logLines    *prometheus.CounterVec
}

// New returns metrics in which everything that is known in advance stands at 0.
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
	if o.Node != "" {
		m.Name(o.Node)
	}
	m.events = newEventMetrics(with)
	m.Know(o.Kinds, o.States)
	m.store = newStoreMetrics(with)
	m.stateWrites = newStateMetrics(with)
	m.logLines = Counters(with, "drm_log_messages_total", "Log lines, by level.", "level", logLevels)
	countDroppedLogs(with, o.DroppedLogs)
	return m
}

// Know adds to Options.Kinds and Options.States. Call it before Collect.
func (m *Metrics) Know(kinds, states []string) {
	m.kinds = slices.Compact(slices.Sorted(slices.Values(append(m.kinds, kinds...))))
	m.states = append(m.states, states...)
	for _, kind := range kinds {
		m.events.starts.WithLabelValues(kind)
		m.events.failures.WithLabelValues(kind)
		m.events.stopErrors.WithLabelValues(kind)
	}
}

// Registry has all metrics of drm's own, and takes more.
func (m *Metrics) Registry() *prometheus.Registry { return m.registry }

// Handler serves the metrics in the format that the scraper asks for; native histograms need protobuf, which
// Prometheus negotiates by itself. It goes on with what can be gathered when something can't.
func (m *Metrics) Handler() http.Handler {
	return promhttp.HandlerFor(prometheus.Gatherers{m.registry, m.process}, promhttp.HandlerOpts{
		ErrorLog:       slog.NewLogLogger(m.log.Handler(), slog.LevelError),
		ErrorHandling:  promhttp.ContinueOnError,
		CoalesceGather: true,
		// OpenMetrics is what Prometheus asks for before all else.
		EnableOpenMetrics: true,
	})
}

// registerBuildInfo adds the series that is always 1 and whose labels say what runs here.
func registerBuildInfo(with promauto.Factory, o Options) {
	with.NewGauge(prometheus.GaugeOpts{
		Name: "drm_build_info",
		Help: "Always 1; the labels identify the build.",
		ConstLabels: prometheus.Labels{
			"version": o.Version, "revision": o.Revision, "goversion": runtime.Version(),
		},
	}).Set(1)
}

// Name says which node this is, if Options.Node didn't. Call it once.
func (m *Metrics) Name(node string) {
	promauto.With(m.registry).NewGauge(prometheus.GaugeOpts{
		Name:        "drm_node_info",
		Help:        "Always 1; the label is the node's ID.",
		ConstLabels: prometheus.Labels{"node": node},
	}).Set(1)
}

// Collector is all of drm's own metrics, for the registry of a program. Unlike with Export, they can't be removed from
// that registry again.
func (m *Metrics) Collector() prometheus.Collector { return newExporter(m.registry) }

// otherLabel stands for every label value that is not known in advance.
const otherLabel = "other"

// Known returns value if it is in the set, else "other".
func Known(value string, set []string) string {
	if slices.Contains(set, value) {
		return value
	}
	return otherLabel
}

// Counters returns counters under one label that stand at 0 for every value given.
func Counters(with promauto.Factory, name, help, label string, values []string) *prometheus.CounterVec {
	vec := with.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{label})
	for _, v := range values {
		vec.WithLabelValues(v)
	}
	return vec
}

// Counter returns one counter.
func Counter(with promauto.Factory, name, help string) prometheus.Counter {
	return with.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
}

// Histograms is the same for durations in seconds.
func Histograms(with promauto.Factory, name, help, label string, values []string) *prometheus.HistogramVec {
	vec := with.NewHistogramVec(Durations(name, help), []string{label})
	for _, v := range values {
		vec.WithLabelValues(v)
	}
	return vec
}

// Durations are the options of a histogram of seconds. It is classic and native at once: the classic buckets, from 1 ms
// to 60 s, serve every Prometheus; the native ones, each at most 10 % wide, those that ask for them.
func Durations(name, help string) prometheus.HistogramOpts {
	return prometheus.HistogramOpts{
		Name:                        name,
		Help:                        help,
		Buckets:                     []float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60},
		NativeHistogramBucketFactor: 1.1,
		// The widest range that occurs, microseconds to minutes, fits; the bound is against the unforeseen.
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

// CountLogs returns a handler that counts by level what next handles. A line that next's level leaves out is not
// counted: the count is of what an operator could have read.
func (m *Metrics) CountLogs(next slog.Handler) slog.Handler {
	return countingHandler{next, m.logLines}
}

type countingHandler struct {
	slog.Handler
	logged *prometheus.CounterVec
}

// Handle counts the record and passes it on.
func (h countingHandler) Handle(ctx context.Context, r slog.Record) error {
	h.logged.WithLabelValues(levelLabel(r.Level)).Inc()
	return h.Handler.Handle(ctx, r)
}

// WithAttrs returns a handler that counts too.
func (h countingHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return countingHandler{h.Handler.WithAttrs(attrs), h.logged}
}

// WithGroup returns a handler that counts too.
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
