package metrics

// kindMetrics are the metrics of a node that has a Meter.
type kindMetrics struct {
	*Metrics
	meter Meter
}

// newKindMetrics returns the metrics of the node "a", which runs kinds.
func newKindMetrics(kinds ...string) *kindMetrics {
	m := New(Options{Version: "v1.2.3", Revision: "abc"})
	m.Name("a")
	return &kindMetrics{m, NewMeter(m, kinds)}
}
