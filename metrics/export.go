package metrics

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
)

// Export adds the node's metrics to a program's registry until the returned function is called. It fails if another
// node exports there under the same labels: duplicate series would fail every scrape of the program.
func (m *Metrics) Export(to prometheus.Registerer) (stop func(), err error) {
	err = to.Register(reservation{})
	if errors.As(err, new(prometheus.AlreadyRegisteredError)) {
		return nil, errors.New("another open node uses Options.Registerer; close it, or give each node its own label with prometheus.WrapRegistererWith")
	}
	if err != nil {
		return nil, fmt.Errorf("reserve Options.Registerer: %w", err)
	}
	e := newExporter(m.registry)
	stop = func() {
		e.from.Store(nil)
		to.Unregister(reservation{})
	}
	if err := to.Register(e); err != nil {
		stop()
		return nil, err
	}
	return stop, nil
}

// exporter collects a node's metrics. It describes none, because a node adds metrics when it starts to run. A registry
// can neither detect a duplicate of such a collector nor unregister it, so the exporter is disabled instead.
type exporter struct {
	from atomic.Pointer[prometheus.Registry]
}

func newExporter(from *prometheus.Registry) *exporter {
	e := &exporter{}
	e.from.Store(from)
	return e
}

// Describe implements prometheus.Collector.
func (*exporter) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (e *exporter) Collect(to chan<- prometheus.Metric) {
	if from := e.from.Load(); from != nil {
		from.Collect(to)
	}
}

// reservation describes one metric and never collects it, so that a registry refuses a second node.
type reservation struct{}

// Describe implements prometheus.Collector.
func (reservation) Describe(to chan<- *prometheus.Desc) {
	to <- prometheus.NewDesc("drm_registered", "Never collected.", nil, nil)
}

// Collect implements prometheus.Collector.
func (reservation) Collect(chan<- prometheus.Metric) {}
