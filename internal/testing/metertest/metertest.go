// Package metertest reads the series that a metrics.Meter updates. To wait for a value, poll it with package wait.
package metertest

import (
	"strings"

	dto "github.com/prometheus/client_model/go"

	"github.com/drm-cluster/drm/metrics"
)

// Series are the metrics of a node of their own.
type Series struct {
	Meter metrics.Meter // updates the series
	node  *metrics.Metrics
}

// New returns series that are all 0. Kinds other than http_poll count as "other".
func New() *Series {
	node := metrics.New(metrics.Options{})
	return &Series{Meter: metrics.NewMeter(node, []string{"http_poll"}), node: node}
}

// Sum returns the sum of a metric's series. The name of a histogram ends in _count or _sum.
func (s *Series) Sum(name string) float64 { return s.sums(name, nil)[""] }

// Counts returns the sums of a metric's series by the values of labels, which are joined by spaces. It omits zeros.
func (s *Series) Counts(name string, labels ...string) map[string]int {
	counts := map[string]int{}
	for key, sum := range s.sums(name, labels) {
		if sum != 0 {
			counts[key] = int(sum)
		}
	}
	return counts
}

// Dropped returns the number of dropped messages by reason.
func (s *Series) Dropped() map[string]int { return s.Counts("drm_messages_dropped_total", "reason") }

// Lost returns the number of messages that were dropped for any reason.
func (s *Series) Lost() int { return int(s.Sum("drm_messages_dropped_total")) }

// Received returns the number of received messages.
func (s *Series) Received() int { return int(s.Sum("drm_messages_received_total")) }

// EventGaps returns how often webhooks have missed events.
func (s *Series) EventGaps() int { return int(s.Sum("drm_event_gaps_total")) }

// Connects returns the number of connection attempts by result.
func (s *Series) Connects() map[string]int { return s.Counts("drm_connect_attempts_total", "result") }

// sums is Counts with fractions and zeros. It panics if no series has the name, so that a misspelled one isn't 0.
func (s *Series) sums(name string, labels []string) map[string]float64 {
	families, err := s.node.Registry().Gather()
	if err != nil {
		panic(err)
	}
	sums := map[string]float64{}
	for _, family := range families {
		for _, m := range family.Metric {
			switch name {
			case family.GetName():
				sums[joinLabels(m, labels)] += m.GetCounter().GetValue() + m.GetGauge().GetValue()
			case family.GetName() + "_count":
				sums[joinLabels(m, labels)] += float64(m.GetHistogram().GetSampleCount())
			case family.GetName() + "_sum":
				sums[joinLabels(m, labels)] += m.GetHistogram().GetSampleSum()
			}
		}
	}
	if len(sums) == 0 {
		panic("no series is named " + name)
	}
	return sums
}

// joinLabels returns the values that m has for labels, joined by spaces.
func joinLabels(m *dto.Metric, labels []string) string {
	var values []string
	for _, label := range labels {
		for _, pair := range m.Label {
			if pair.GetName() == label {
				values = append(values, pair.GetValue())
			}
		}
	}
	return strings.Join(values, " ")
}
