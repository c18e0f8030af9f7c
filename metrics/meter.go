package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/drm-cluster/drm/resources"
)

// work are the metrics of what resources and sinks do.
type work struct {
	connections func(kind, state string) prometheus.Gauge
	connects    func(kind, result string) prometheus.Counter
	throttled   prometheus.Counter
	received    *prometheus.CounterVec
	dropped     func(kind, reason string) prometheus.Counter
	gaps        *prometheus.CounterVec
	gapSeconds  *prometheus.CounterVec
	sending     *prometheus.HistogramVec
	sinkErrors  *prometheus.CounterVec
	blocked     *prometheus.CounterVec
	polls       func(kind, result string) prometheus.Counter
	polling     prometheus.Histogram
	sourced     *prometheus.CounterVec
	deliveries  deliveries
}

func newWork(with promauto.Factory, kinds []string) work {
	return work{
		connections: byKind(with.NewGaugeVec(prometheus.GaugeOpts{
			Name: "drm_connections", Help: "Connections of resources, by state.",
		}, []string{"kind", "state"}).WithLabelValues, kinds, resources.States()),
		connects: byKind(with.NewCounterVec(prometheus.CounterOpts{
			Name: "drm_connect_attempts_total", Help: "Connection attempts, by result.",
		}, []string{"kind", "result"}).WithLabelValues, kinds, resources.ConnectResults()),
		throttled: with.NewCounter(prometheus.CounterOpts{
			Name: "drm_connect_throttled_seconds_total",
			Help: "Total time that resources waited for connect_limit and host_limit.",
		}),
		received: counters(with, "drm_messages_received_total",
			"Messages received.", "kind", kinds),
		dropped: byKind(with.NewCounterVec(prometheus.CounterOpts{
			Name: "drm_messages_dropped_total", Help: "Messages that were received but will not be delivered.",
		}, []string{"kind", "reason"}).WithLabelValues, kinds, resources.DropReasons()),
		gaps: counters(with, "drm_gaps_total",
			"Gaps: periods in which messages may have been lost.", "kind", kinds),
		gapSeconds: counters(with, "drm_gap_seconds_total",
			"Total duration of the gaps in drm_gaps_total, where known.", "kind", kinds),
		sending: histograms(with, "drm_sink_send_duration_seconds",
			"Duration of an attempt to send messages to a sink.", "sink", resources.SinkNames()),
		sinkErrors: counters(with, "drm_sink_errors_total",
			"Failed attempts to send messages to a sink.", "sink", resources.SinkNames()),
		blocked: counters(with, "drm_egress_blocked_total",
			"Connections that the egress guard blocked, by type of address.", "reason", resources.BlockReasons()),
		polls: byKind(with.NewCounterVec(prometheus.CounterOpts{
			Name: "drm_poll_requests_total",
			Help: "Poll requests, by response; failed got no complete response.",
		}, []string{"kind", "result"}).WithLabelValues, kinds, resources.PollResults()),
		polling: with.NewHistogram(durations("drm_poll_duration_seconds", "Duration of a poll request, excluding the wait for the host's limit.")),
		sourced: counters(with, "drm_source_changes_total",
			"Changes that sources made to resources; refused counts invalid entries, resources of other owners, and removals beyond max_removal.",
			"change", resources.SourceChanges()),
		deliveries: newDeliveries(with),
	}
}

// byKind makes a metric for each kind and each value of a second label, so that all stand at 0, and returns what finds
// one. That is quicker than to ask Prometheus, which matters when thousands connect at once.
func byKind[M any](metric func(labels ...string) M, kinds, values []string) func(kind, value string) M {
	made := map[[2]string]M{}
	for _, kind := range kinds {
		for _, value := range values {
			made[[2]string{kind, value}] = metric(kind, value)
		}
	}
	return func(kind, value string) M {
		if m, ok := made[[2]string{kind, value}]; ok {
			return m
		}
		return metric(known(kind, kinds), known(value, values))
	}
}

// Meter returns what resources and sinks are to be given, so that what they do is counted here.
func (m *Metrics) Meter() resources.Meter {
	w := m.work
	received := map[string]prometheus.Counter{} // a look-up by labels would take a tenth of the time for each message
	for _, kind := range m.kinds {
		received[kind] = w.received.WithLabelValues(kind)
	}
	meter := resources.Meter{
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
				counter = w.received.WithLabelValues(known(kind, m.kinds))
			}
			counter.Inc()
		},
		Dropped: func(kind, reason string, n int) {
			w.dropped(kind, reason).Add(float64(n))
		},
		Missed: func(kind string, length time.Duration) {
			w.gaps.WithLabelValues(known(kind, m.kinds)).Inc()
			w.gapSeconds.WithLabelValues(known(kind, m.kinds)).Add(length.Seconds())
		},
		Sent: func(sink string, took time.Duration, ok bool) {
			sink = known(sink, resources.SinkNames())
			w.sending.WithLabelValues(sink).Observe(took.Seconds())
			if !ok {
				w.sinkErrors.WithLabelValues(sink).Inc()
			}
		},
		Blocked: func(reason string) { w.blocked.WithLabelValues(known(reason, resources.BlockReasons())).Inc() },
	}
	meter.Sourced = func(change string, n int) {
		w.sourced.WithLabelValues(known(change, resources.SourceChanges())).Add(float64(n))
	}
	meter.Polls = func(kind, result string, took time.Duration) {
		w.polls(kind, result).Inc()
		w.polling.Observe(took.Seconds())
	}
	w.deliveries.meter(&meter)
	return meter
}

// deliveries are the metrics of what becomes of events.
type deliveries struct {
	fates    *prometheus.CounterVec
	attempts *prometheus.CounterVec
	took     prometheus.Histogram
	lag      prometheus.Histogram
	inDoubt  prometheus.Gauge
	disabled prometheus.Gauge
	breakers *prometheus.GaugeVec
	gaps     prometheus.Counter
	trimmed  *prometheus.CounterVec
}

func newDeliveries(with promauto.Factory) deliveries {
	d := deliveries{
		fates: counters(with, "drm_deliveries_total",
			"State changes of webhook deliveries, by outcome.", "outcome", resources.Fates()),
		attempts: counters(with, "drm_delivery_attempts_total",
			"Webhook delivery attempts, by response; not_sent and in_doubt got no response.", "result", resources.AttemptResults()),
		took: with.NewHistogram(durations("drm_delivery_duration_seconds", "Duration of a webhook delivery attempt.")),
		lag: with.NewHistogram(durations("drm_delivery_lag_seconds",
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
		gaps: counter(with, "drm_event_gaps_total", "Times that events were deleted before a webhook delivered them."),
		trimmed: counters(with, "drm_events_trimmed_total",
			"Events deleted from the log. Any reason other than passed means that they were still needed.", "reason", resources.TrimReasons()),
	}
	for _, state := range resources.BreakerStates() {
		d.breakers.WithLabelValues(state)
	}
	return d
}

// meter has a Meter count here.
func (d *deliveries) meter(m *resources.Meter) {
	m.Attempts = func(result string, took time.Duration) {
		d.attempts.WithLabelValues(known(result, resources.AttemptResults())).Inc()
		d.took.Observe(took.Seconds())
	}
	m.Deliveries = func(fate string) { d.fates.WithLabelValues(known(fate, resources.Fates())).Inc() }
	m.Lags = func(lag time.Duration) { d.lag.Observe(lag.Seconds()) }
	m.Doubts = func(n int) { d.inDoubt.Add(float64(n)) }
	m.Disabled = func(n int) { d.disabled.Add(float64(n)) }
	m.Breakers = func(state string, n int) {
		d.breakers.WithLabelValues(known(state, resources.BreakerStates())).Add(float64(n))
	}
	m.Gaps = d.gaps.Inc
	m.Trimmed = func(reason string, n int) {
		d.trimmed.WithLabelValues(known(reason, resources.TrimReasons())).Add(float64(n))
	}
}

// CollectBacklog registers how many events the webhooks held here have not come to, which is read at each scrape. Call
// it once; unread may be called concurrently.
func (m *Metrics) CollectBacklog(unread func() int) {
	promauto.With(m.Registry()).NewGaugeFunc(prometheus.GaugeOpts{
		Name: "drm_event_backlog", Help: "Events that webhooks have not read yet, summed over the webhooks on this node.",
	}, func() float64 { return float64(unread()) })
}
