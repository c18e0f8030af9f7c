package metrics

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	dto "github.com/prometheus/client_model/go"

	"github.com/drm-cluster/drm/internal/base/scan"
)

const dashboard = "../deploy/grafana/drm.json"

// object is a JSON object in Grafana's dashboard format.
type object = map[string]any

// overview lists the panels at the top of the dashboard.
var overview = []struct {
	title, description string
	queries            []string
}{
	{"Unassigned resources", "Resources that are not paused and have no holder, by reason.", []string{
		`max by (reason) (drm_cluster_resources_unowned{reason!="paused"})`,
	}},
	{"Longest failure", "Longest time for which a resource has been troubled. drm get KIND shows the error.", []string{
		`max by (kind) (drm_troubled_resources_oldest_seconds)`,
	}},
	{"Failover time (p99)", "Downtime of resources after a node failure, over the last hour.", []string{
		`histogram_quantile(0.99, sum by (le) (increase(drm_ownership_gap_seconds_bucket{reason="takeover"}[1h])))`,
	}},
	{"Hand-off downtime", "Total downtime of resources in planned moves, such as restarts, over the last hour.", []string{
		`sum(increase(drm_ownership_gap_seconds_sum{reason="handoff"}[1h]))`,
	}},
	{"Gaps of unknown length", "Moves in the last hour whose downtime could not be measured.", []string{
		`sum(increase(drm_ownership_gaps_unknown_total[1h]))`,
	}},
	{"Resources per node", "Resources that each node holds.", []string{
		`sum by (instance) (drm_resources)`,
	}},
	{"Webhook backlog and delivery lag (p99)", "Unread events, and the time from an event to its delivery.", []string{
		`sum(drm_event_backlog)`,
		`histogram_quantile(0.99, sum by (le) (rate(drm_delivery_lag_seconds_bucket[5m])))`,
	}},
	{"Webhook responses", "Delivery attempts per second, by response.", []string{
		`sum by (result) (rate(drm_delivery_attempts_total[5m]))`,
	}},
	{"Lost events", "Events that were deleted before delivery, and the gaps that webhooks saw, over the last day.", []string{
		`sum by (reason) (increase(drm_events_trimmed_total{reason!="passed"}[1d]))`,
		`sum(increase(drm_event_gaps_total[1d]))`,
	}},
	{"etcd quota usage", "Fraction of etcd's quota that is in use.", []string{
		`max(drm_etcd_used_bytes / (drm_etcd_quota_bytes > 0))`,
	}},
	{"Time without etcd", "Time since each node lost contact with etcd. 0 is normal.", []string{
		`drm_view_stale_seconds`,
	}},
	{"Recent crashes", "Crashes of each node in the last 20 minutes.", []string{
		`max by (crashed_node) (drm_cluster_recent_crashes)`,
	}},
	{"Certificate expiry", "Time until the first certificate expires, by use.", []string{
		`min by (use) (drm_certificate_expiry_timestamp_seconds) - time()`,
	}},
	{"etcd latency (p99)", "Latency of etcd requests, by operation.", []string{
		`histogram_quantile(0.99, sum by (le, op) (rate(drm_etcd_request_duration_seconds_bucket[5m])))`,
	}},
	{"Time until fencing", "Time until each node must stop its resources unless its leases are renewed. It should be steady.", []string{
		`drm_lease_trust_seconds`,
	}},
	{"Watch lag", "Number of etcd revisions by which each node is behind the most current one.", []string{
		`scalar(max(drm_view_revision)) - drm_view_revision`,
	}},
	{"Writes rejected by fencing", "Writes of former holders that etcd rejected in the last hour.", []string{
		`sum(increase(drm_fence_rejected_total[1h]))`,
	}},
	{"Handler errors on stop", "Runs that failed while stopping, over the last hour.", []string{
		`sum by (kind) (increase(drm_runner_stop_errors_total[1h]))`,
	}},
	{"Dropped log lines", "Log lines that each node dropped in the last hour.", []string{
		`increase(drm_log_messages_dropped_total[1h])`,
	}},
	{"Claim conflicts", "Fraction of bids that another node won.", []string{
		`sum(rate(drm_bids_total{result="lost"}[5m])) / sum(rate(drm_bids_total[5m]))`,
	}},
	{"Troubled schedules", "The problems of each schedule. drm describe schedule/NAME shows the reason.", []string{
		`max by (schedule, problem) (drm_cluster_schedule_problem) > 0`,
	}},
	{"Time since a schedule succeeded", "Time since the last successful run of each schedule ended.", []string{
		`time() - max by (schedule) (drm_cluster_schedule_last_success_timestamp_seconds > 0)`,
	}},
}

// The queries in the manual's tables are valid.
func TestDocumentedQueries(t *testing.T) {
	text, err := os.ReadFile(reference)
	if err != nil {
		t.Fatal(err)
	}
	var queries []string
	for _, row := range regexp.MustCompile(`(?m)^\| .+? \| (.+) \|$`).FindAllStringSubmatch(string(text), -1) {
		for _, code := range regexp.MustCompile("`([^`]*drm_[^`]*)`").FindAllStringSubmatch(row[1], -1) {
			queries = append(queries, code[1])
		}
	}
	if len(queries) < 10 {
		t.Fatalf("%s has only %d queries", reference, len(queries))
	}
	checkQueries(t, queries)
}

// The dashboard has the overview panels, and one panel for each metric in the registry.
func TestDashboard(t *testing.T) {
	d := &panels{}
	for _, panel := range overview {
		d.add(panel.title, panel.description, unitOf(strings.Join(panel.queries, " ")), panel.queries...)
	}
	topPanels := d.all
	d.all, d.top = nil, d.bottom()+1
	all := scrapeFamilies(t, newMetricsWithSchedule())
	for _, name := range metricNames(all) {
		expr, unit := buildQuery(name, all[name])
		d.add(strings.TrimPrefix(name, "drm_"), all[name].GetHelp(), unit, expr)
	}
	if len(topPanels) < 10 || len(d.all) < 50 {
		t.Fatalf("only %d overview panels and %d metrics", len(topPanels), len(d.all))
	}
	checkQueries(t, d.queries)
	rest := object{
		"type": "row", "title": "All metrics", "collapsed": true, "panels": d.all, "id": 1,
		"gridPos": object{"x": 0, "y": d.top - 1, "w": 24, "h": 1},
	}
	var whole bytes.Buffer
	write := scan.NewEncoder(&whole)
	write.SetIndent("", " ")
	if err := write.Encode(buildDashboard(append(topPanels, rest))); err != nil {
		t.Fatal(err)
	}
	last, err := os.ReadFile(dashboard)
	switch {
	case err == nil && bytes.Equal(last, whole.Bytes()):
	case !*update:
		t.Fatalf("%s is out of date (%v); run: go test ./metrics -update", dashboard, err)
	default:
		if err := os.WriteFile(dashboard, whole.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// metricNames returns the sorted names of drm's own metrics.
func metricNames(all map[string]*dto.MetricFamily) []string {
	var names []string
	for name := range all {
		if strings.HasPrefix(name, "drm_") {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// perNodeGauge matches the gauges that can't be summed across nodes.
var perNodeGauge = regexp.MustCompile(`_(seconds|ratio|bytes|revision|planned)$`)

// unitOf returns the Grafana unit for an expression.
func unitOf(expr string) string {
	if strings.Contains(expr, "_seconds") {
		return "s"
	}
	return "short"
}

// buildQuery returns the query and the Grafana unit for a metric's panel.
func buildQuery(name string, f *dto.MetricFamily) (expr, unit string) {
	var by []string
	for _, l := range f.Metric[0].Label {
		by = append(by, l.GetName())
	}
	switch {
	case f.GetType() == dto.MetricType_COUNTER && strings.HasPrefix(name, "drm_cluster_"):
		return fmt.Sprintf("max by (%s) (increase(%s[$__rate_interval]))", strings.Join(by, ", "), name), "short"
	case f.GetType() == dto.MetricType_COUNTER:
		return fmt.Sprintf("sum by (%s) (rate(%s[$__rate_interval]))", strings.Join(by, ", "), name), "cps"
	case f.GetType() == dto.MetricType_HISTOGRAM:
		by = append([]string{"le"}, by...)
		return fmt.Sprintf("histogram_quantile(0.99, sum by (%s) (rate(%s_bucket[$__rate_interval])))", strings.Join(by, ", "), name), "s"
	case strings.HasPrefix(name, "drm_cluster_"):
		return fmt.Sprintf("max by (%s) (%s)", strings.Join(by, ", "), name), unitOf(name)
	case perNodeGauge.MatchString(name):
		return fmt.Sprintf("max by (%s) (%s)", strings.Join(append(by, "instance"), ", "), name), unitOf(name)
	}
	return fmt.Sprintf("sum by (%s) (%s)", strings.Join(by, ", "), name), unitOf(name)
}

// panels lays out panels in rows of three.
type panels struct {
	all     []object
	queries []string
	top     int // the y position of the first row
}

const panelHeight = 7

func (p *panels) bottom() int { return p.top + (len(p.all)+2)/3*panelHeight }

func (p *panels) add(title, help, unit string, queries ...string) {
	source := object{"type": "prometheus", "uid": "${datasource}"}
	var targets []object
	for i, expr := range queries {
		expr = regexp.MustCompile(`\bdrm_\w+`).ReplaceAllString(expr, `$0{job=~"$$job"}`)
		expr = strings.ReplaceAll(expr, `"$job"}{`, `"$job",`)
		p.queries = append(p.queries, expr)
		targets = append(targets, object{"refId": string(rune('A' + i)), "datasource": source, "expr": expr, "legendFormat": "__auto"})
	}
	p.all = append(p.all, object{
		"type": "timeseries", "title": title, "description": help, "datasource": source, "targets": targets,
		"id":          len(p.queries) + 1,
		"fieldConfig": object{"defaults": object{"unit": unit, "min": 0}, "overrides": []object{}},
		"gridPos":     object{"x": len(p.all) % 3 * 8, "y": p.top + len(p.all)/3*panelHeight, "w": 8, "h": panelHeight},
	})
}

// buildDashboard returns a dashboard with variables for the data source and the job.
func buildDashboard(panels []object) object {
	source := object{"type": "prometheus", "uid": "${datasource}"}
	return object{
		"title": "drm", "uid": "drm", "tags": []string{"drm"}, "schemaVersion": 39, "editable": true,
		"refresh": "30s", "time": object{"from": "now-3h", "to": "now"}, "panels": panels,
		"templating": object{"list": []object{
			{"name": "datasource", "type": "datasource", "query": "prometheus", "label": "Prometheus"},
			{
				"name": "job", "type": "query", "label": "Cluster", "datasource": source, "refresh": 2,
				"query": object{"query": "label_values(drm_node_info, job)", "refId": "job"},
			},
		}},
	}
}

// checkQueries validates queries with promtool, if it is installed.
func checkQueries(t *testing.T, queries []string) {
	t.Helper()
	promtool, err := exec.LookPath("promtool")
	if err != nil {
		t.Log("promtool is not installed: the dashboard's queries are not checked")
		return
	}
	var records []object
	for i, expr := range queries {
		records = append(records, object{"record": fmt.Sprintf("asked_%d", i), "expr": strings.ReplaceAll(expr, "$__rate_interval", "5m")})
	}
	file := filepath.Join(t.TempDir(), "asked.yml") // JSON is YAML
	text, err := json.Marshal(object{"groups": []object{{"name": "asked", "rules": records}}})
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(t.Context(), promtool, "check", "rules", file).CombinedOutput(); err != nil {
		t.Errorf("promtool check rules: %v\n%s", err, out)
	}
}
