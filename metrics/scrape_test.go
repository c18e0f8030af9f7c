package metrics

import (
	"bytes"
	"cmp"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/certs"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/node/server"
)

// newTestMetrics returns the metrics of a new node whose gauges read stats.
func newTestMetrics(stats cluster.Stats) *kindMetrics {
	m := newKindMetrics("websocket", "redis")
	m.Collect(func() cluster.Stats { return stats })
	m.CollectBacklog(func() int { return 0 })
	return m
}

// newMetricsWithSchedule returns the metrics of a new node in a cluster with one schedule, which has run.
func newMetricsWithSchedule() *kindMetrics {
	m := newTestMetrics(cluster.Stats{})
	run := control.RunReport{Result: control.RunSucceeded, DurationMS: new(int64(1500))}
	m.CollectSchedules(func() ([]control.Schedule, bool) {
		return []control.Schedule{{Name: "backup", Runs: []control.RunReport{run}}}, true
	})
	CollectAlarm(m.Metrics, func() string { return "" })
	CollectEndpoints(m.Metrics, func() map[string]error { return map[string]error{"127.0.0.1:2379": nil} })
	m.CollectCertificates(func() []certs.Expiry { return []certs.Expiry{{Use: certs.UseListen}} })
	return m
}

// scrape fetches the metrics over HTTP, as Prometheus does.
func scrape(t *testing.T, m *kindMetrics) []byte {
	t.Helper()
	server := httptest.NewServer(m.Handler())
	defer server.Close()
	answer, err := http.Get(server.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if err != nil || answer.StatusCode != http.StatusOK {
		t.Fatalf("scrape: %s, %v\n%s", answer.Status, err, body)
	}
	return body
}

// A scraper that prefers OpenMetrics, as Prometheus does, gets that format, which ends with # EOF.
func TestOpenMetrics(t *testing.T) {
	request := httptest.NewRequest(http.MethodGet, "/metrics", nil)
	request.Header.Set("Accept", "application/openmetrics-text;version=1.0.0,text/plain;version=0.0.4;q=0.5")
	answer := httptest.NewRecorder()
	newTestMetrics(cluster.Stats{}).Handler().ServeHTTP(answer, request)
	if kind := answer.Header().Get("Content-Type"); !strings.HasPrefix(kind, "application/openmetrics-text") || !strings.HasSuffix(answer.Body.String(), "\n# EOF\n") {
		t.Errorf("answered with %s", kind)
	}
}

// scrapeFamilies scrapes and parses the metrics.
func scrapeFamilies(t *testing.T, m *kindMetrics) map[string]*dto.MetricFamily {
	t.Helper()
	parser := expfmt.NewTextParser(model.UTF8Validation)
	all, err := parser.TextToMetricFamilies(bytes.NewReader(scrape(t, m)))
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// scrapeSeries returns a scrape as a map from name{label="value",…} to value. A histogram yields its _count and _sum.
func scrapeSeries(t *testing.T, m *kindMetrics) map[string]float64 {
	t.Helper()
	flat := map[string]float64{}
	for name, family := range scrapeFamilies(t, m) {
		for _, metric := range family.Metric {
			switch {
			case metric.Histogram != nil:
				flat[name+"_count"+formatLabels(metric)] = float64(metric.Histogram.GetSampleCount())
				flat[name+"_sum"+formatLabels(metric)] = metric.Histogram.GetSampleSum()
			case metric.Counter != nil:
				flat[name+formatLabels(metric)] = metric.Counter.GetValue()
			case metric.Gauge != nil:
				flat[name+formatLabels(metric)] = metric.Gauge.GetValue()
			}
		}
	}
	return flat
}

func formatLabels(metric *dto.Metric) string {
	if len(metric.Label) == 0 {
		return ""
	}
	slices.SortFunc(metric.Label, func(a, b *dto.LabelPair) int { return cmp.Compare(a.GetName(), b.GetName()) })
	var pairs []string
	for _, l := range metric.Label {
		pairs = append(pairs, l.GetName()+`="`+l.GetValue()+`"`)
	}
	return "{" + strings.Join(pairs, ",") + "}"
}

// expectSeries checks that a scrape has the expected values.
func expectSeries(t *testing.T, m *kindMetrics, expected map[string]float64) {
	t.Helper()
	got := scrapeSeries(t, m)
	for name, v := range expected {
		if found, ok := got[name]; !ok || found != v {
			t.Errorf("%s is %v (present: %t), want %v", name, found, ok, v)
		}
	}
}

// Prometheus' linter accepts a scrape of a new node and of a busy one.
func TestScrapeIsClean(t *testing.T) {
	busy := newTestMetrics(busyStats())
	exerciseAll(busy)
	for name, m := range map[string]*kindMetrics{"fresh": newTestMetrics(cluster.Stats{}), "busy": busy, "schedule": newMetricsWithSchedule()} {
		t.Run(name, func(t *testing.T) {
			body := scrape(t, m)
			problems, err := promlint.New(bytes.NewReader(body)).Lint()
			if err != nil {
				t.Fatal(err)
			}
			for _, p := range problems {
				t.Errorf("promlint: %s: %s", p.Metric, p.Text)
			}
			if promtool, err := exec.LookPath("promtool"); err == nil {
				check := exec.CommandContext(t.Context(), promtool, "check", "metrics")
				check.Stdin = bytes.NewReader(body)
				if out, err := check.CombinedOutput(); err != nil || len(out) > 0 {
					t.Errorf("promtool check metrics: %v\n%s", err, out)
				}
			}
		})
	}
}

// Every metric exists from the start, so that an alert on its increase fires the first time.
func TestEverythingStartsAtZero(t *testing.T) {
	m := newTestMetrics(cluster.Stats{})
	present := scrapeFamilies(t, m)
	for name := range listDescribed(m) {
		if present[name] == nil {
			t.Errorf("%s is not there before it first changes", name)
		}
	}
	for name, v := range scrapeSeries(t, m) {
		info := strings.HasPrefix(name, "drm_build_info") || strings.HasPrefix(name, "drm_node_info")
		if strings.HasPrefix(name, "drm_") && v != 0 && !info {
			t.Errorf("%s starts at %v, want 0", name, v)
		}
	}
}

// listDescribed returns the descriptions of drm's registered metrics, by name.
func listDescribed(m *kindMetrics) map[string]string {
	descs := make(chan *prometheus.Desc)
	go func() {
		m.Registry().Describe(descs)
		close(descs)
	}()
	names := map[string]string{}
	for d := range descs { // until the goroutine above has closed it
		_, rest, _ := strings.Cut(d.String(), `fqName: "`)
		name, _, _ := strings.Cut(rest, `"`)
		if strings.HasPrefix(name, "drm_") {
			names[name] = rest
		}
	}
	return names
}

// The scraper may ask for protobuf, which is how native histograms travel.
func TestNativeHistograms(t *testing.T) {
	m := newTestMetrics(cluster.Stats{})
	m.Observe(cluster.Event{Type: cluster.Started, Reason: cluster.ChangeTakeover, Gap: 1})
	all, err := m.Registry().Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, family := range all {
		if !strings.HasPrefix(family.GetName(), "drm_") || family.GetType() != dto.MetricType_HISTOGRAM {
			continue
		}
		for _, metric := range family.Metric {
			if metric.Histogram.Schema == nil || len(metric.Histogram.Bucket) != 15 {
				t.Errorf("%s is not both native and classic from 1 ms to 60 s", family.GetName())
			}
		}
	}
}

// The metrics that a node's HTTP server returns pass Prometheus' linter.
func TestScrape(t *testing.T) {
	stats := func() cluster.Stats {
		return cluster.Stats{At: time.Now(), Term: 7, Planned: true, Trust: time.Hour, Resources: map[string]int{"websocket": 3, "redis": 1}}
	}
	m := newKindMetrics("websocket")
	m.Collect(stats)
	body := fetchMetrics(t, server.New(server.Options{
		Cluster: server.Cluster{Stats: stats}, Control: control.New(control.Config{}), Metrics: m.Handler(), Node: "a",
	}))
	if !bytes.Contains(body, []byte(`drm_cluster_resources{kind="websocket"} 3`)) {
		t.Fatalf("no resources in\n%s", body)
	}
	problems, err := promlint.New(bytes.NewReader(body)).Lint()
	if err != nil || len(problems) > 0 {
		t.Errorf("promlint: %v %v", problems, err)
	}
	if promtool, err := exec.LookPath("promtool"); err == nil {
		check := exec.CommandContext(t.Context(), promtool, "check", "metrics")
		check.Stdin = bytes.NewReader(body)
		if out, err := check.CombinedOutput(); err != nil || len(out) > 0 {
			t.Errorf("promtool check metrics: %v\n%s", err, out)
		}
	}
}

// fetchMetrics serves handler as a node does, and returns the body of /metrics.
func fetchMetrics(t *testing.T, handler http.Handler) []byte {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- server.Serve(t.Context(), listener, handler) }()
	t.Cleanup(func() {
		if err := <-done; err != nil {
			t.Errorf("Serve: %v", err)
		}
	})
	response, err := http.Get("http://" + listener.Addr().String() + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return body
}
