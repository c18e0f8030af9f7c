package drmtest_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/drmtest"
)

// fetchText sends a GET to handler, and fails the test unless the response comes within a second of virtual time.
func fetchText(t *testing.T, handler http.Handler, path string) (status int, body string) {
	t.Helper()
	answer, began := httptest.NewRecorder(), time.Now()
	handler.ServeHTTP(answer, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost"+path, nil))
	if took := time.Since(began); took >= time.Second {
		t.Errorf("GET %s took %v, want less than a second", path, took)
	}
	return answer.Code, answer.Body.String()
}

func expectText(t *testing.T, handler http.Handler, path string, wantStatus int, want string) {
	t.Helper()
	if status, body := fetchText(t, handler, path); status != wantStatus || !strings.Contains(body, want) {
		t.Errorf("GET %s: got %d, want %d and %q in:\n%s", path, status, wantStatus, want, body)
	}
}

// scrapeSchedules returns a node's series about schedules, without the prefix of their names.
func scrapeSchedules(t *testing.T, n *drmtest.Node) map[string]float64 {
	t.Helper()
	status, body := fetchText(t, n.Probes(), "/metrics")
	if status != http.StatusOK || !strings.Contains(body, "drm_node_info") {
		t.Fatalf("the scrape failed with %d:\n%s", status, body)
	}
	series := map[string]float64{}
	for line := range strings.Lines(body) {
		if name, value, _ := strings.Cut(strings.TrimSpace(line), " "); strings.HasPrefix(name, "drm_cluster_schedule") {
			series[strings.TrimPrefix(strings.TrimPrefix(name, "drm_cluster_"), "schedule_")], _ = strconv.ParseFloat(value, 64)
		}
	}
	return series
}

func expectScheduleSeries(t *testing.T, n *drmtest.Node, want map[string]float64) {
	t.Helper()
	got := scrapeSchedules(t, n)
	for name, value := range want {
		if found, ok := got[name]; !ok || found != value {
			t.Errorf("on %s, %s is %v (present: %t), want %v", n.ID(), name, found, ok, value)
		}
	}
}

func TestEveryNodeExportsTheSchedules(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		start := time.Now()
		scheduler, idle := c.Start("scheduler", nil), c.Start("idle", nil)
		worker := c.Start("worker", func(n *drm.Node) { n.HandleFunc("job", rest) })
		expectScheduleSeries(t, idle, map[string]float64{"schedules": 0})
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() {
			ended <- scheduler.Cron(ctx, "x", "* * * * *", func(_ context.Context, due time.Time) error {
				time.Sleep(time.Duration(due.Minute()) * time.Second)
				if due.Minute() == 2 {
					return errors.New("broken")
				}
				return nil
			})
		}()
		const x, failed = `{schedule="x"}`, `problem{problem="failed",schedule="x"}`
		time.Sleep(3*time.Minute + time.Second) // the third run is in progress
		for _, n := range []*drmtest.Node{scheduler, idle, worker} {
			expectScheduleSeries(t, n, map[string]float64{
				"schedules": 1, "last_success_timestamp_seconds" + x: float64(start.Unix() + 61), "last_run_seconds" + x: 2,
				"next_timestamp_seconds" + x: float64(start.Unix() + 240), "failures_total" + x: 1, "paused" + x: 0, "processes" + x: 1,
				failed: 1, `problem{problem="no_process",schedule="x"}`: 0,
			})
		}
		time.Sleep(10 * time.Second)
		cancel()
		if err := <-ended; err != nil {
			t.Fatal(err)
		}
		expectScheduleSeries(t, idle, map[string]float64{
			failed: 0, "failures_total" + x: 1, "last_run_seconds" + x: 3, "processes" + x: 0, `problem{problem="no_process",schedule="x"}`: 1,
		})
		if err := idle.PauseSchedule(t.Context(), "x"); err != nil {
			t.Fatal(err)
		}
		expectScheduleSeries(t, idle, map[string]float64{"paused" + x: 0}) // the read is reused
		time.Sleep(time.Second)
		expectScheduleSeries(t, idle, map[string]float64{"paused" + x: 1, "next_timestamp_seconds" + x: 0, `problem{problem="no_process",schedule="x"}`: 0})
	})
}

func TestScrapeOmitsSchedulesWithoutTheStore(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		for _, n := range []*drmtest.Node{c.Start("idle", nil), c.Start("worker", func(n *drm.Node) { n.HandleFunc("job", rest) })} {
			time.Sleep(time.Second)
			expectScheduleSeries(t, n, map[string]float64{"schedules": 0})
			c.StopStore()
			for range 10 {
				time.Sleep(time.Second)
				if got := scrapeSchedules(t, n); len(got) > 0 {
					t.Fatalf("without the store, %s exports %v, want nothing", n.ID(), got)
				}
			}
			c.StartStore()
			time.Sleep(time.Minute)
			expectScheduleSeries(t, n, map[string]float64{"schedules": 0})
		}
	})
}

func TestNodeWithoutHandlersIsReadyWhileTheStoreAnswers(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		n := c.Start("a", nil)
		time.Sleep(time.Second)
		expectText(t, n.Probes(), "/readyz?verbose", http.StatusOK, "[+] etcd\nok\n")
		c.StopStore()
		expectText(t, n.Probes(), "/readyz", http.StatusServiceUnavailable, "[-] etcd: ")
		expectText(t, n.Probes(), "/livez", http.StatusOK, "ok")
		c.StartStore()
		expectText(t, n.Handler(), "/-/ready", http.StatusOK, "ok")
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}
		expectText(t, n.Probes(), "/readyz", http.StatusServiceUnavailable, "the node is closed")

		late := c.Start("b", nil)
		probes := late.Probes()
		late.HandleFunc("job", rest)
		time.Sleep(time.Second)
		expectText(t, probes, "/readyz", http.StatusServiceUnavailable, "[-] term: ")
	})
}

func TestNodeWithoutHandlersServesTheCluster(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		n := c.Start("idle", nil)
		c.Start("worker", func(n *drm.Node) { n.HandleFunc("job", rest) })
		expectText(t, n.Handler(), "/v1/cluster", http.StatusOK, `"self": "idle"`)
		for _, id := range []string{"a", "b", "c"} {
			c.Put("job", id, "{}")
			c.Await("job", id)
		}
		c.Put("alone", "a", "{}")
		time.Sleep(2 * time.Second)
		expectText(t, n.Handler(), "/v1/board", http.StatusOK, `"resource":"job/c","holder":"worker"`)
		expectText(t, n.Handler(), "/v1/resources/job/b", http.StatusOK, `"holder": "worker"`)
		expectText(t, n.Handler(), "/v1/resources/job/d", http.StatusNotFound, "listed at /v1/resources?kind=job")
		expectText(t, n.Handler(), "/v1/schedules", http.StatusOK, `"items": []`)
		expectText(t, n.Handler(), "/v1/history", http.StatusServiceUnavailable, "has no handlers")
		expectText(t, n.Handler(), "/v1/changes", http.StatusServiceUnavailable, "has no handlers")
		for query, want := range map[string]string{"kind=job&limit=2": "[{job a} {job b}]", "after=job/a": "[{job b} {job c}]", "kind=alone": "[{alone a}]"} {
			var page struct{ Items []struct{ Kind, ID string } }
			if callAPI(t, n, http.MethodGet, "/v1/resources?"+query, "", &page); fmt.Sprint(page.Items) != want {
				t.Errorf("?%s lists %v, want %s", query, page.Items, want)
			}
		}
	})
}
