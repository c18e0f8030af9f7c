package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/drm-cluster/drm/resources"
)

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
