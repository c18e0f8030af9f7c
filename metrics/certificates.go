package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/drm-cluster/drm/internal/base/certs"
)

var certificateDesc = newGaugeDesc("drm_certificate_expiry_timestamp_seconds",
	"Unix time at which the first certificate with this use expires; absent for a use without certificates.", "use")

// CollectCertificates registers the gauge of certificates, which has the earliest expiry for each use. It calls read
// at each scrape.
func (m *Metrics) CollectCertificates(read func() []certs.Expiry) {
	registerCollector(m.registry, func(ch chan<- prometheus.Metric) {
		first := map[string]int64{}
		for _, e := range read() {
			if at, known := first[e.Use]; !known || e.At.Unix() < at {
				first[e.Use] = e.At.Unix()
			}
		}
		for use, at := range first {
			ch <- prometheus.MustNewConstMetric(certificateDesc, prometheus.GaugeValue, float64(at), use)
		}
	}, certificateDesc)
}
