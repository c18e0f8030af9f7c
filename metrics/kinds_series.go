package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/control"
)

// resourceMetrics are the metrics of resources and sinks.
type resourceMetrics struct {
	connections   func(kind, state string) prometheus.Gauge
	connects      func(kind, result string) prometheus.Counter
	throttled     prometheus.Counter
	received      *prometheus.CounterVec
	dropped       func(kind, reason string) prometheus.Counter
	gaps          *prometheus.CounterVec
	gapSeconds    *prometheus.CounterVec
	sendDuration  *prometheus.HistogramVec
	sinkErrors    *prometheus.CounterVec
	blocked       *prometheus.CounterVec
	polls         func(kind, result string) prometheus.Counter
	pollDuration  prometheus.Histogram
	sourceChanges *prometheus.CounterVec
	deliveries    deliveryMetrics
}

// newResourceMetrics registers the metrics of resources and sinks, with series for each of kinds.
func newResourceMetrics(with promauto.Factory, kinds []string) resourceMetrics {
	budget := footprint.ProcessBudget()
	with.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "drm_buffered_bytes", Help: "Memory that the messages in the buffers of this process take.",
	}, func() float64 { return float64(budget.Used()) })
	return resourceMetrics{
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
		received: newCounters(with, "drm_messages_received_total",
			"Messages received.", "kind", kinds),
		dropped: cacheByKind(with.NewCounterVec(prometheus.CounterOpts{
			Name: "drm_messages_dropped_total", Help: "Messages that were received but will not be delivered.",
		}, []string{"kind", "reason"}).WithLabelValues, kinds, DropReasons()),
		gaps: newCounters(with, "drm_gaps_total",
			"Gaps: periods in which messages may have been lost.", "kind", kinds),
		gapSeconds: newCounters(with, "drm_gap_seconds_total",
			"Total duration of the gaps in drm_gaps_total, where known.", "kind", kinds),
		sendDuration: newHistograms(with, "drm_sink_send_duration_seconds",
			"Duration of an attempt to send messages to a sink.", "sink", SinkNames()),
		sinkErrors: newCounters(with, "drm_sink_errors_total",
			"Failed attempts to send messages to a sink.", "sink", SinkNames()),
		blocked: newCounters(with, "drm_egress_blocked_total",
			"Connections that the egress guard blocked, by type of address.", "reason", BlockReasons()),
		polls: cacheByKind(with.NewCounterVec(prometheus.CounterOpts{
			Name: "drm_poll_requests_total",
			Help: "Poll requests, by response; failed got no complete response.",
		}, []string{"kind", "result"}).WithLabelValues, kinds, PollResults()),
		pollDuration: with.NewHistogram(durationOpts("drm_poll_duration_seconds", "Duration of a poll request, excluding the wait for the host's limit.")),
		sourceChanges: newCounters(with, "drm_source_changes_total",
			"Changes that sources made to resources; refused counts invalid entries, resources of other owners, and removals beyond max_removal.",
			"change", SourceChanges()),
		deliveries: newDeliveryMetrics(with),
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

// Meter returns the callbacks through which resources and sinks update these metrics.
func (m *KindMetrics) Meter() Meter {
	w := m.resources
	received := map[string]prometheus.Counter{} // cached: a lookup by label would be a tenth of each message's cost
	for _, kind := range m.kinds {
		received[kind] = w.received.WithLabelValues(kind)
	}
	meter := Meter{
		Connections: func(kind, state string, n int) {
			w.connections(kind, state).Add(float64(n))
		},
		Connects: func(kind, result string) {
			w.connects(kind, result).Inc()
		},
		Throttled: func(waited time.Duration) { w.throttled.Add(waited.Seconds()) },
		Received: func(kind string) {
			counter := received[kind]
			if counter == nil {
				counter = w.received.WithLabelValues(knownLabel(kind, m.kinds))
			}
			counter.Inc()
		},
		Dropped: func(kind, reason string, n int) {
			w.dropped(kind, reason).Add(float64(n))
		},
		Missed: func(kind string, length time.Duration) {
			w.gaps.WithLabelValues(knownLabel(kind, m.kinds)).Inc()
			w.gapSeconds.WithLabelValues(knownLabel(kind, m.kinds)).Add(length.Seconds())
		},
		Sent: func(sink string, took time.Duration, ok bool) {
			sink = knownLabel(sink, SinkNames())
			w.sendDuration.WithLabelValues(sink).Observe(took.Seconds())
			if !ok {
				w.sinkErrors.WithLabelValues(sink).Inc()
			}
		},
		Blocked: func(reason string) { w.blocked.WithLabelValues(knownLabel(reason, BlockReasons())).Inc() },
	}
	meter.Sourced = func(change string, n int) {
		w.sourceChanges.WithLabelValues(knownLabel(change, SourceChanges())).Add(float64(n))
	}
	meter.Polls = func(kind, result string, took time.Duration) {
		w.polls(kind, result).Inc()
		w.pollDuration.Observe(took.Seconds())
	}
	w.deliveries.bindMeter(&meter)
	return meter
}

// deliveryMetrics are the metrics of webhook deliveries and of the event log.
type deliveryMetrics struct {
	outcomes *prometheus.CounterVec
	attempts *prometheus.CounterVec
	duration prometheus.Histogram
	lag      prometheus.Histogram
	inDoubt  prometheus.Gauge
	disabled prometheus.Gauge
	breakers *prometheus.GaugeVec
	gaps     prometheus.Counter
	trimmed  *prometheus.CounterVec
}

// newDeliveryMetrics registers the metrics of webhook deliveries and of the event log.
func newDeliveryMetrics(with promauto.Factory) deliveryMetrics {
	d := deliveryMetrics{
		outcomes: newCounters(with, "drm_deliveries_total",
			"State changes of webhook deliveries, by outcome.", "outcome", Fates()),
		attempts: newCounters(with, "drm_delivery_attempts_total",
			"Webhook delivery attempts, by response; not_sent and in_doubt got no response.", "result", AttemptResults()),
		duration: with.NewHistogram(durationOpts("drm_delivery_duration_seconds", "Duration of a webhook delivery attempt.")),
		lag: with.NewHistogram(durationOpts("drm_delivery_lag_seconds",
			"Time from an event's timestamp to its delivery. Events without a timestamp are omitted.")),
		inDoubt: with.NewGauge(prometheus.GaugeOpts{
			Name: "drm_webhook_in_doubt", Help: "Deliveries that may or may not have reached the receiver.",
		}),
		disabled: with.NewGauge(prometheus.GaugeOpts{
			Name: "drm_webhook_disabled", Help: "Disabled webhooks, which deliver nothing until an operator intervenes.",
		}),
		breakers: with.NewGaugeVec(prometheus.GaugeOpts{
			Name: "drm_breaker_state", Help: "Webhooks by circuit breaker state; open allows no attempts, and trying allows one at a time.",
		}, []string{"state"}),
		gaps: newCounter(with, "drm_event_gaps_total", "Times that events were deleted before a webhook delivered them, or skipped because it was removed and put again."),
		trimmed: newCounters(with, "drm_events_trimmed_total",
			"Events deleted from the log. Any reason other than passed means that they were still needed.", "reason", TrimReasons()),
	}
	for _, state := range BreakerStates() {
		d.breakers.WithLabelValues(state)
	}
	return d
}

// bindMeter sets the delivery callbacks of m to update these metrics.
func (d *deliveryMetrics) bindMeter(m *Meter) {
	m.Attempts = func(result string, took time.Duration) {
		d.attempts.WithLabelValues(knownLabel(result, AttemptResults())).Inc()
		d.duration.Observe(took.Seconds())
	}
	m.Deliveries = func(fate string) { d.outcomes.WithLabelValues(knownLabel(fate, Fates())).Inc() }
	m.Lags = func(lag time.Duration) { d.lag.Observe(lag.Seconds()) }
	m.Doubts = func(n int) { d.inDoubt.Add(float64(n)) }
	m.Disabled = func(n int) { d.disabled.Add(float64(n)) }
	m.Breakers = func(state string, n int) {
		d.breakers.WithLabelValues(knownLabel(state, BreakerStates())).Add(float64(n))
	}
	m.Gaps = d.gaps.Inc
	m.Trimmed = func(reason string, n int) {
		d.trimmed.WithLabelValues(knownLabel(reason, TrimReasons())).Add(float64(n))
	}
}

// CollectBacklog registers drm_event_backlog. unread returns the number of events that this node's webhooks have not
// read yet; it is called at each scrape, possibly concurrently. Call CollectBacklog once.
func (m *KindMetrics) CollectBacklog(unread func() int) {
	promauto.With(m.Registry()).NewGaugeFunc(prometheus.GaugeOpts{
		Name: "drm_event_backlog", Help: "Events that webhooks have not read yet, summed over the webhooks on this node.",
	}, func() float64 { return float64(unread()) })
}
