package metrics

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	dto "github.com/prometheus/client_model/go"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/metrics/rates"
)

var update = flag.Bool("update", false, "rewrite deploy/grafana/drm.json and the list in docs/reference/metrics.md")

const (
	manual    = "../docs/metrics.md"
	reference = "../docs/reference/metrics.md"
	rules     = "../deploy/prometheus/rules.yml"
	ruleTests = "../deploy/prometheus/rules_test.yml"
)

// A metric's suffix determines its type.
func TestTypesFollowFromNames(t *testing.T) {
	all := scrapeFamilies(t, newMetricsWithSchedule())
	for _, name := range metricNames(all) {
		want := dto.MetricType_GAUGE
		if strings.HasSuffix(name, "_total") {
			want = dto.MetricType_COUNTER
		} else if slices.ContainsFunc([]string{"_duration_seconds", "_lag_seconds", "_gap_seconds"}, func(end string) bool { return strings.HasSuffix(name, end) }) {
			want = dto.MetricType_HISTOGRAM
		}
		if is := all[name].GetType(); is != want {
			t.Errorf("%s is a %s", name, is)
		}
	}
}

// scrapeAllFamilies returns the metrics of a node that has a schedule, and a resource with metrics of its own.
func scrapeAllFamilies(t *testing.T) map[string]*dto.MetricFamily {
	t.Helper()
	m := newMetricsWithSchedule()
	observe := CollectResources(m.Registry(), []string{"*/*"}, &rates.Rates{MessageKinds: []string{"websocket"}})
	observe(cluster.Event{Type: cluster.Started, Key: cluster.Key{Kind: "websocket", ID: "trades"}})
	return scrapeFamilies(t, m)
}

// The reference lists every metric with its labels and its help text.
func TestReferenceListsAllMetrics(t *testing.T) {
	all := scrapeAllFamilies(t)
	var table strings.Builder
	table.WriteString("| Metric and labels | Meaning |\n| --- | --- |\n")
	for _, name := range metricNames(all) {
		var labels []string
		for _, series := range all[name].Metric {
			for _, label := range series.Label {
				labels = append(labels, label.GetName())
			}
		}
		selector := name
		if len(labels) > 0 {
			slices.Sort(labels)
			selector += "{" + strings.Join(slices.Compact(labels), ",") + "}"
		}
		fmt.Fprintf(&table, "| `%s` | %s |\n", selector, all[name].GetHelp())
	}
	text, err := os.ReadFile(reference)
	if err != nil {
		t.Fatal(err)
	}
	const begin, end = "<!-- metrics -->\n", "<!-- end -->\n"
	before, rest, _ := strings.Cut(string(text), begin)
	listed, after, found := strings.Cut(rest, end)
	switch {
	case !found:
		t.Fatalf("%s has no part between %q and %q", reference, begin, end)
	case listed == table.String():
	case !*update:
		t.Errorf("%s is out of date; run: go test ./metrics -update", reference)
	default:
		if err := os.WriteFile(reference, []byte(before+begin+table.String()+end+after), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// The manual, the rules and the dashboard name only existing metrics. An alert on a missing metric would never fire.
func TestNamesExist(t *testing.T) {
	exist := scrapeAllFamilies(t)
	name := regexp.MustCompile(`\bdrm_[a-z_]*[a-z]\b`)
	for _, path := range []string{manual, reference, rules, ruleTests, dashboard} {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		found := name.FindAllString(string(text), -1)
		if len(found) == 0 {
			t.Errorf("%s names no metric", path)
		}
		for _, n := range found {
			base := n
			for _, suffix := range []string{"_bucket", "_count", "_sum"} {
				base = strings.TrimSuffix(base, suffix)
			}
			if exist[n] == nil && exist[base] == nil && n != "drm_cluster_" {
				t.Errorf("%s speaks of %s, which doesn't exist", path, n)
			}
		}
	}
}

// promtool validates the rules and runs their tests. CI installs promtool; without it, only TestNamesExist checks the
// rules.
func TestRules(t *testing.T) {
	if _, err := exec.LookPath("promtool"); err != nil {
		t.Skip("promtool is not installed: rules.yml is neither checked nor tested here")
	}
	promtool := func(t *testing.T, verb, file string) {
		if out, err := exec.CommandContext(t.Context(), "promtool", verb, "rules", file).CombinedOutput(); err != nil {
			t.Errorf("promtool %s rules %s: %v\n%s", verb, file, err, out)
		}
	}
	promtool(t, "check", rules)
	t.Run("fire", func(t *testing.T) {
		long.SkipUnlessLong(t)
		promtool(t, "test", ruleTests)
	})
}
