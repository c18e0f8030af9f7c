package metrics

import (
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/control"
)

// meterSeries are the series of a Meter. A function returns the series that has the given label values.
type meterSeries struct {
	connections   func(kind, state string) prometheus.Gauge
	connects      func(kind, result string) prometheus.Counter
	throttled     prometheus.Counter
	received      func(kind string) prometheus.Counter
	dropped       func(kind, reason string) prometheus.Counter
	gaps          func(kind string) prometheus.Counter
	gapSeconds    func(kind string) prometheus.Counter
	sendDuration  func(sink string) prometheus.Observer
	sinkErrors    func(sink string) prometheus.Counter
	blocked       func(reason string) prometheus.Counter
	polls         func(kind, result string) prometheus.Counter
	pollDuration  prometheus.Histogram
	sourceChanges func(change string) prometheus.Counter

	// Of webhook deliveries and the event log.
	outcomes        func(fate string) prometheus.Counter
	attempts        func(result string) prometheus.Counter
	attemptDuration prometheus.Histogram
	lag             prometheus.Histogram
	inDoubt         prometheus.Gauge
	disabled        prometheus.Gauge
	breakers        func(state string) prometheus.Gauge
	eventGaps       prometheus.Counter
	trimmed         func(reason string) prometheus.Counter
}

// unregisteredSeries returns the series that all zero Meters update, and that nothing reads.
var unregisteredSeries = sync.OnceValue(func() *meterSeries { return newMeterSeries(promauto.With(nil), nil) })

// newMeterSeries registers the metrics of resources and sinks, with series for each of kinds.
func newMeterSeries(with promauto.Factory, kinds []string) *meterSeries {
	counters := func(name, help, label string, values []string) func(string) prometheus.Counter {
		return cacheByLabel(newCounters(with, name, help, label, values).WithLabelValues, values)
	}
	budget := footprint.ProcessBudget()
	with.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "drm_buffered_bytes", Help: "Memory that the feeds of this process hold for their sinks.",
	}, func() float64 { return float64(budget.Used()) })
	return &meterSeries{
		connections: cacheByKind(with.NewGaugeVec(prometheus.GaugeOpts{
			Name: "drm_connections", Help: "Connections of resources, by state.",
		}, []string{"kind", "state"}).WithLabelValues, kinds, control.ConnectionStates()),
		connects: cacheByKind(with.NewCounterVec(prometheus.CounterOpts{
			Name: "drm_connect_attempts_total", Help: "Connection attempts, by result.",
		}, []string{"kind", "result"}).WithLabelValues, kinds, ConnectResults()),
		throttled: with.NewCounter(prometheus.CounterOpts{
			Name: "drm_connect_throttled_seconds_total",
			Help: "Total time that resources waited for connect_limit and host_limit.",
		}),
		received: counters("drm_messages_received_total",
			"Messages received.", "kind", kinds),
		dropped: cacheByKind(with.NewCounterVec(prometheus.CounterOpts{
			Name: "drm_messages_dropped_total", Help: "Messages that were received but will not be delivered.",
		}, []string{"kind", "reason"}).WithLabelValues, kinds, DropReasons()),
		gaps: counters("drm_gaps_total",
			"Gaps: periods in which messages may have been lost.", "kind", kinds),
		gapSeconds: counters("drm_gap_seconds_total",
			"Total duration of the gaps in drm_gaps_total, where known.", "kind", kinds),
		sendDuration: cacheByLabel(newHistograms(with, "drm_sink_send_duration_seconds",
			"Duration of an attempt to send messages to a sink.", "sink", SinkNames()).WithLabelValues, SinkNames()),
		sinkErrors: counters("drm_sink_errors_total",
			"Failed attempts to send messages to a sink.", "sink", SinkNames()),
		blocked: counters("drm_egress_blocked_total",
			"Connections that the egress guard blocked, by type of address.", "reason", BlockReasons()),
		polls: cacheByKind(with.NewCounterVec(prometheus.CounterOpts{
			Name: "drm_poll_requests_total",
			Help: "Poll requests, by response; failed got no complete response.",
		}, []string{"kind", "result"}).WithLabelValues, kinds, PollResults()),
		pollDuration: with.NewHistogram(durationOpts("drm_poll_duration_seconds", "Duration of a poll request, excluding the wait for the host's limit.")),
		sourceChanges: counters("drm_source_changes_total",
			"Changes that sources made to resources; refused counts invalid entries, resources of other owners, and removals beyond max_removal.",
			"change", SourceChanges()),

		outcomes: counters("drm_deliveries_total",
			"State changes of webhook deliveries, by outcome.", "outcome", Fates()),
		attempts: counters("drm_delivery_attempts_total",
			"Webhook delivery attempts, by response; not_sent and in_doubt got no response.", "result", AttemptResults()),
		attemptDuration: with.NewHistogram(durationOpts("drm_delivery_duration_seconds", "Duration of a webhook delivery attempt.")),
		lag: with.NewHistogram(durationOpts("drm_delivery_lag_seconds",
			"Time from an event's timestamp to its delivery. Events without a timestamp are omitted.")),
		inDoubt: with.NewGauge(prometheus.GaugeOpts{
			Name: "drm_webhook_in_doubt", Help: "Deliveries that may or may not have reached the receiver.",
		}),
		disabled: with.NewGauge(prometheus.GaugeOpts{
			Name: "drm_webhook_disabled", Help: "Disabled webhooks, which deliver nothing until an operator intervenes.",
		}),
		breakers: cacheByLabel(with.NewGaugeVec(prometheus.GaugeOpts{
			Name: "drm_breaker_state", Help: "Webhooks by circuit breaker state; open allows no attempts, and trying allows one at a time.",
		}, []string{"state"}).WithLabelValues, BreakerStates()),
		eventGaps: newCounter(with, "drm_event_gaps_total", "Times that events were deleted before a webhook delivered them, or skipped because it was removed and put again."),
		trimmed: counters("drm_events_trimmed_total",
			"Events deleted from the log. Any reason other than passed means that they were still needed.", "reason", TrimReasons()),
	}
}

// cacheByLabel creates the series for each of values, so that all start at 0, and returns a lookup function, which
// takes any other value for "other". WithLabelValues would be a tenth of each message's cost.
func cacheByLabel[M any](metric func(labels ...string) M, values []string) func(value string) M {
	cache, other := map[string]M{}, sync.OnceValue(func() M { return metric(otherLabel) })
	for _, value := range values {
		cache[value] = metric(value)
	}
	return func(value string) M {
		if m, ok := cache[value]; ok {
			return m
		}
		return other()
	}
}

// cacheByKind creates the series for each pair of kind and value, so that all start at 0, and returns a lookup
// function. The lookup is faster than WithLabelValues, which matters when thousands of resources connect concurrently.
func cacheByKind[M any](metric func(labels ...string) M, kinds, values []string) func(kind, value string) M {
	cache := map[[2]string]M{}
	for _, kind := range kinds {
		for _, value := range values {
			cache[[2]string{kind, value}] = metric(kind, value)
		}
	}
	return func(kind, value string) M {
		if m, ok := cache[[2]string{kind, value}]; ok {
			return m
		}
		return metric(knownLabel(kind, kinds), knownLabel(value, values))
	}
}

// CollectBacklog registers drm_event_backlog. unread returns the number of events that this node's webhooks have not
// read yet; it is called at each scrape, possibly concurrently. Call CollectBacklog once.
func (m *Metrics) CollectBacklog(unread func() int) {
	promauto.With(m.Registry()).NewGaugeFunc(prometheus.GaugeOpts{
		Name: "drm_event_backlog", Help: "Events that webhooks have not read yet, summed over the webhooks on this node.",
	}, func() float64 { return float64(unread()) })
}
