package metrics

import "log/slog"

// testOptions configures New.
type testOptions struct {
	Node     string // the node's ID; required
	Version  string // the program's version, such as v1.2.3; optional
	Revision string // the program's source revision; optional
	// Kinds are the kinds that the program handles. Other kinds are counted as "other", because users choose kind names
	// and label values must be bounded.
	Kinds []string
	// Log receives errors from gathering metrics. It may be nil.
	Log *slog.Logger
}

// newKindMetrics returns metrics in which all known series are 0.
//
// Deprecated: A node makes its own metrics; use drm.Node.Handler or drm.Options.Registerer.
func newKindMetrics(o testOptions) *KindMetrics {
	return AddKinds(New(Options{Node: o.Node, Version: o.Version, Revision: o.Revision, Log: o.Log}), o.Kinds)
}
