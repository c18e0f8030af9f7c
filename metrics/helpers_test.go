package metrics

// newKindMetrics returns the metrics of the node "a", which runs kinds.
func newKindMetrics(kinds ...string) *KindMetrics {
	m := New(Options{Version: "v1.2.3", Revision: "abc"})
	m.Name("a")
	return AddKinds(m, kinds)
}
