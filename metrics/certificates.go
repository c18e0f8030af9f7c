package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/drm-cluster/drm/internal/base/certs"
)

var certificateDesc = newGaugeDesc("drm_certificate_expiry_timestamp_seconds",
	"Unix time at which the first certificate with this use expires; absent for a use without certificates.", "use")

// CollectCertificates registers the gauge of certificates, which calls read at each scrape.
func (m *Metrics) CollectCertificates(read func() []certs.Expiry) {
	m.registry.MustRegister(certificateCollector(read))
}

// certificateCollector exports the earliest expiry for each use of certificates.
type certificateCollector func() []certs.Expiry

// Describe implements prometheus.Collector.
func (certificateCollector) Describe(ch chan<- *prometheus.Desc) { ch <- certificateDesc }

// Collect implements prometheus.Collector.
func (c certificateCollector) Collect(ch chan<- prometheus.Metric) {
	first := map[string]int64{}
	for _, e := range c() {
		if at, known := first[e.Use]; !known || e.At.Unix() < at {
			first[e.Use] = e.At.Unix()
		}
	}
	for use, at := range first {
		ch <- prometheus.MustNewConstMetric(certificateDesc, prometheus.GaugeValue, float64(at), use)
	}
}
