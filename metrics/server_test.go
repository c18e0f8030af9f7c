package metrics

import (
	"bytes"
	"io"
	"net"
	"net/http"
	"os/exec"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/server"
)

// The metrics that a node's HTTP server returns pass Prometheus' linter.
func TestScrape(t *testing.T) {
	stats := func() cluster.Stats {
		return cluster.Stats{At: time.Now(), Term: 7, Planned: true, Trust: time.Hour, Resources: map[string]int{"websocket": 3, "redis": 1}}
	}
	m := New(Options{Node: "a", Kinds: []string{"websocket"}})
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
