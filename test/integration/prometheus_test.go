//go:build linux && e2e

package integration

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// monitor is a Prometheus that scrapes nodes and evaluates the shipped alert rules, with all durations shortened.
type monitor struct {
	w       *world
	address string
	targets string // the file_sd file
}

const (
	monitorConfig = `
global: {scrape_interval: 1s, evaluation_interval: 1s}
rule_files: [rules.yml]
scrape_configs:
  - {job_name: drm, authorization: {credentials: ` + scrapeToken + `}, file_sd_configs: [{files: [targets.json]}]}
`
	scrapeToken = "the-token-of-prometheus"
	// lifeline runs Prometheus and kills it when the script's standard input is closed, so that it never outlives the
	// test process.
	lifeline = `"$@" </dev/null & cat >/dev/null; kill -9 $!; wait $!`
)

// startMonitor runs Prometheus until the test ends. If Prometheus is not installed, it skips the test, or fails it if
// CI=true.
func startMonitor(w *world, rules []byte) *monitor {
	w.t.Helper()
	if _, err := exec.LookPath("prometheus"); err != nil {
		if os.Getenv("CI") == "true" {
			w.t.Fatalf("%v: install Debian's package prometheus", err)
		}
		w.t.Skipf("%v: install Debian's package prometheus to run this test", err)
	}
	dir := w.t.TempDir()
	m := &monitor{w: w, targets: filepath.Join(dir, "targets.json")}
	config := filepath.Join(dir, "prometheus.yml")
	w.must(os.WriteFile(config, []byte(monitorConfig), 0o600))
	w.must(os.WriteFile(filepath.Join(dir, "rules.yml"), rules, 0o600))
	log, err := os.Create(filepath.Join(dir, "log"))
	w.must(err)
	defer log.Close()
	cmd := exec.Command("sh", "-c", lifeline, "sh", "prometheus", "--config.file="+config,
		"--storage.tsdb.path="+filepath.Join(dir, "data"), "--web.listen-address=127.0.0.1:0")
	cmd.Stderr = log
	stdin, err := cmd.StdinPipe()
	w.must(err)
	w.must(cmd.Start())
	w.t.Cleanup(func() {
		_ = stdin.Close()
		_ = cmd.Wait() // it was killed
	})
	listens := regexp.MustCompile(`msg="Listening on" address=(\S+)`)
	w.eventually("Prometheus is ready", func() (bool, string) {
		output, err := os.ReadFile(log.Name())
		w.must(err)
		found := listens.FindSubmatch(output)
		if found == nil {
			return false, string(output)
		}
		m.address = string(found[1])
		status, answer := m.get("/-/ready")
		return status == http.StatusOK, string(answer)
	})
	return m
}

// shortenedRules returns the shipped rules with their durations divided by divisor, down to three scrape intervals.
func shortenedRules(t *testing.T, divisor int) []byte {
	t.Helper()
	shortenSeconds := func(seconds int) int { return max(seconds/divisor, 3) }
	rules, err := os.ReadFile("../../deploy/prometheus/rules.yml")
	if err != nil {
		t.Fatal(err)
	}
	units := map[string]int{"m": 60, "h": 3600}
	times := regexp.MustCompile(`\b(\d+)([mh])\b`)
	rules = times.ReplaceAllFunc(rules, func(found []byte) []byte {
		part := times.FindSubmatch(found)
		n, _ := strconv.Atoi(string(part[1])) // the pattern matches only digits
		return fmt.Appendf(nil, "%ds", shortenSeconds(n*units[string(part[2])]))
	})
	ages := regexp.MustCompile(`(troubled_resources_oldest_seconds.* > )(\d+)`)
	return ages.ReplaceAllFunc(rules, func(found []byte) []byte {
		part := ages.FindSubmatch(found)
		n, _ := strconv.Atoi(string(part[2]))
		return fmt.Appendf(nil, "%s%d", part[1], shortenSeconds(n))
	})
}

// setTargets sets the addresses to scrape, keyed by node ID. Dead nodes remain targets.
func (m *monitor) setTargets(addresses map[string]string) {
	m.w.t.Helper()
	type group struct {
		Targets []string          `json:"targets"`
		Labels  map[string]string `json:"labels"`
	}
	var all []group
	for id, address := range addresses {
		all = append(all, group{[]string{address}, map[string]string{"instance": id}})
	}
	text, err := json.Marshal(all)
	m.w.must(err)
	m.w.must(os.WriteFile(m.targets+".new", text, 0o600))
	m.w.must(os.Rename(m.targets+".new", m.targets))
}

// get requests a path from Prometheus.
func (m *monitor) get(path string) (status int, body []byte) {
	m.w.t.Helper()
	client := http.Client{Timeout: time.Minute}
	response, err := client.Get("http://" + m.address + path)
	m.w.must(err)
	defer response.Body.Close()
	body, err = io.ReadAll(response.Body)
	m.w.must(err)
	return response.StatusCode, body
}

// firing returns the firing alerts, each as its name followed by its instance or kind.
func (m *monitor) firing() []string {
	m.w.t.Helper()
	_, body := m.get("/api/v1/alerts")
	var answer struct {
		Data struct {
			Alerts []struct {
				State  string
				Labels map[string]string
			}
		}
	}
	m.w.must(json.Unmarshal(body, &answer))
	fires := []string{}
	for _, a := range answer.Data.Alerts {
		if a.State == "firing" {
			fires = append(fires, a.Labels["alertname"]+" "+a.Labels["instance"]+a.Labels["kind"])
		}
	}
	slices.Sort(fires)
	return fires
}

// awaitAlert waits until an alert is firing or, if want is false, has stopped.
func (m *monitor) awaitAlert(alert string, want bool) {
	m.w.t.Helper()
	m.w.eventually(fmt.Sprintf("%s fires: %t", alert, want), func() (bool, string) {
		now := m.firing()
		return slices.Contains(now, alert) == want, fmt.Sprint(now)
	})
}

// Alerts fire for a lost node, for the loss of all nodes, and for a websocket that keeps getting 404. They resolve
// after recovery.
func TestAlertsFireAndEnd(t *testing.T) {
	t.Parallel()
	w := newPopulatedWorld(t, 3, 3)
	m := startMonitor(w, shortenedRules(t, long.Count(100, 20)))
	nodes, addresses := map[string]*fleet.Node{}, map[string]string{}
	for _, n := range w.Nodes() {
		nodes[n.ID], addresses[n.ID] = n, n.Address
	}
	m.setTargets(addresses)
	restart := func(id string) {
		nodes[id] = w.start(id)
		addresses[id] = nodes[id].Address
		m.setTargets(addresses)
	}
	die := func(id string) { nodes[id].KillBoth() }

	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	w.must(w.Put(w.ctx, websocketPath("refused"), fmt.Sprintf(`{"url": %q}`, strings.Replace(server.URL, "http", "ws", 1))))
	m.awaitAlert("DrmResourceFailing websocket", true)
	long.SkipUnlessLong(t) // the rest waits for leases to expire
	die("n3")
	m.awaitAlert("DrmNodeGone n3", true)
	restart("n3")
	m.awaitAlert("DrmNodeGone n3", false)
	w.must(w.Delete(w.ctx, websocketPath("refused")))
	m.awaitAlert("DrmResourceFailing websocket", false)

	for id := range nodes {
		die(id)
	}
	m.awaitAlert("DrmAllNodesGone ", true)
	for id := range nodes {
		restart(id)
	}
	w.awaitAllHeld(3)
	w.eventually("no alert fires", func() (bool, string) {
		now := m.firing()
		return len(now) == 0, fmt.Sprint(now)
	})
}

// Nodes export etcd's database size and quota, so that an alert can fire before etcd refuses claims.
func TestHowFullEtcdIs(t *testing.T) {
	t.Parallel()
	const quota = 1 << 30
	w := newWorld(t, etcdtest.Start(t, fmt.Sprint("--quota-backend-bytes=", quota)).Endpoints())
	n := w.start("n1")
	w.eventually("the node has asked etcd", func() (bool, string) {
		figures, err := n.Metrics(w.ctx)
		w.must(err)
		used, of := figures["drm_etcd_used_bytes"], figures["drm_etcd_quota_bytes"]
		return used > 0 && of == quota, fmt.Sprintf("%v of %v", used, of)
	})
}
