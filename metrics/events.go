package metrics

import (
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/drm-cluster/drm/cluster"
)

// Label values of the event metrics. Package cluster defines them.
var (
	// EventTypes are the events that are counted.
	EventTypes = []cluster.EventType{
		cluster.TermStarted, cluster.TermEnded, cluster.TermWaiting,
		cluster.NodeJoined, cluster.NodeLeaving, cluster.NodeGone, cluster.FoundLost,
		cluster.Listed, cluster.Planned, cluster.BidsSent, cluster.BidWon, cluster.BidLost,
		cluster.Claimed, cluster.Started, cluster.Stopped, cluster.Failed, cluster.Quarantined, cluster.Invalid, cluster.Overlooked,
		cluster.HandedOff, cluster.Released, cluster.LostClaim, cluster.LostLease, cluster.Divided,
		cluster.Malformed, cluster.Balanced, cluster.Flushing, cluster.Stuck,
		cluster.ViewStale, cluster.ViewFresh, cluster.Tried, cluster.Ailed,
	}
	// ChangeReasons are the ways in which a node acquires a claim.
	ChangeReasons = []string{
		cluster.ChangeNew, cluster.ChangeTakeover, cluster.ChangeHandOff, cluster.ChangeRenewed, cluster.ChangeAdopted,
	}
	termEndReasons = []string{"leaving", "fenced", "lost", "restored", "error", "duplicate"}
	stopReasons    = []string{"moving", "changed", "restarted", "unwanted", "lost", "fenced", "failed", "done", "leaving"}
)

// eventMetrics are the metrics that cluster events update.
type eventMetrics struct {
	types        *prometheus.CounterVec
	byType       map[cluster.EventType]prometheus.Counter // cached, because each new resource causes several events
	changes      *prometheus.CounterVec
	gaps         *prometheus.HistogramVec
	unknownGaps  prometheus.Counter
	bids         *prometheus.CounterVec
	termEnds     *prometheus.CounterVec
	fenced       prometheus.Counter
	starts       *prometheus.CounterVec
	stops        *prometheus.CounterVec
	stopDuration prometheus.Histogram
	failures     *prometheus.CounterVec
	stopErrors   *prometheus.CounterVec
	trials       *prometheus.CounterVec
	moves        prometheus.Counter
	drift        prometheus.Counter
}

// newEventMetrics registers the metrics of cluster events.
func newEventMetrics(with promauto.Factory) eventMetrics {
	types := newCounters(with, "drm_node_events_total",
		"Cluster events that this node reported.", "type", nil)
	ofType := map[cluster.EventType]prometheus.Counter{}
	for _, t := range EventTypes {
		ofType[t] = types.WithLabelValues(eventLabel(t))
	}
	return eventMetrics{
		types: types, byType: ofType,
		changes: newCounters(with, "drm_ownership_changes_total",
			"Claims that this node acquired: new (no previous holder), takeover (failover), handoff, renewed (its own claim "+
				"with a new epoch), adopted (from a request whose outcome was unknown).",
			"reason", ChangeReasons),
		gaps: newHistograms(with, "drm_ownership_gap_seconds",
			"Downtime of a resource before it started on this node, if known. For a takeover it is an upper bound.",
			"reason", ChangeReasons),
		unknownGaps: newCounter(with, "drm_ownership_gaps_unknown_total",
			"Starts after a downtime of unknown length, which drm_ownership_gap_seconds omits."),
		bids: newCounters(with, "drm_bids_total",
			"Attempts to claim a free resource; lost means that another node claimed it first.",
			"result", []string{"won", "lost"}),
		termEnds: newCounters(with, "drm_terms_ended_total",
			"Terms that ended. A term is one lifetime of this node's leases.", "reason", termEndReasons),
		fenced: newCounter(with, "drm_fenced_total",
			"Times this node stopped all resources because it could not renew its leases before the trust deadline."),
		starts: newCounters(with, "drm_runner_starts_total", "Resource runs that started.", "kind", nil),
		stops: newCounters(with, "drm_runner_stops_total",
			"Resource runs that ended.", "reason", stopReasons),
		stopDuration: with.NewHistogram(durationOpts("drm_runner_stop_duration_seconds",
			"Time from the request to stop a run until the run ended.")),
		failures: newCounters(with, "drm_runner_failures_total",
			"Runs that ended with an error.", "kind", nil),
		stopErrors: newCounters(with, "drm_runner_stop_errors_total",
			"Runs that returned an error or panicked while stopping.", "kind", nil),
		trials: newCounters(with, "drm_trials_total",
			"Trials on another node of resources that kept failing here; well means that they work there, so this node is at fault.",
			"result", []string{cluster.TrialWell, cluster.TrialFailed}),
		moves: newCounter(with, "drm_balance_moves_total",
			"Resources that this node handed off to rebalance the load."),
		drift: newCounter(with, "drm_reconcile_differences_total",
			"Differences between a full listing and the watched state. Any increase is a bug in drm or its store."),
	}
}

// Observe records a cluster event. Use it as cluster.Config.Observe.
func (m *Metrics) Observe(e cluster.Event) {
	count, known := m.events.byType[e.Type]
	if !known {
		count = m.events.types.WithLabelValues(eventLabel(e.Type))
	}
	count.Inc()
	switch e.Type {
	case cluster.TermEnded:
		m.events.termEnds.WithLabelValues(knownLabel(e.Reason, termEndReasons)).Inc()
		if e.Reason == "fenced" {
			m.events.fenced.Inc()
		}
	case cluster.BidWon:
		m.events.bids.WithLabelValues("won").Inc()
	case cluster.BidLost:
		m.events.bids.WithLabelValues("lost").Inc()
	case cluster.Claimed:
		m.events.changes.WithLabelValues(knownLabel(e.Reason, ChangeReasons)).Inc()
	case cluster.Started:
		m.events.starts.WithLabelValues(knownLabel(e.Key.Kind, m.kinds)).Inc()
		m.ObserveGap(e.Reason, e.Gap)
	case cluster.Stopped:
		m.events.stops.WithLabelValues(knownLabel(e.Reason, stopReasons)).Inc()
		if e.Gap >= 0 {
			m.events.stopDuration.Observe(e.Gap.Seconds())
		}
		if e.Err != nil {
			m.events.stopErrors.WithLabelValues(knownLabel(e.Key.Kind, m.kinds)).Inc()
		}
	case cluster.Failed:
		m.events.failures.WithLabelValues(knownLabel(e.Key.Kind, m.kinds)).Inc()
	case cluster.Tried:
		m.events.trials.WithLabelValues(e.Reason).Inc()
	case cluster.Balanced:
		m.events.moves.Add(float64(e.Count))
	case cluster.Listed:
		m.events.drift.Add(float64(e.Drift))
	}
}

// eventLabel is the label value of an event type. The types are constants of package cluster, so they are bounded.
func eventLabel(t cluster.EventType) string { return strings.ReplaceAll(string(t), " ", "_") }

// ObserveGap records the downtime before a run. change is its Claim.Change. gap is negative if there was no downtime,
// or its length is unknown.
func (m *Metrics) ObserveGap(change string, gap time.Duration) {
	if gap >= 0 {
		m.events.gaps.WithLabelValues(knownLabel(change, ChangeReasons)).Observe(gap.Seconds())
	} else if change == cluster.ChangeTakeover || change == cluster.ChangeHandOff {
		m.events.unknownGaps.Inc()
	}
}
