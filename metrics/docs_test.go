package metrics

import (
	"flag"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	dto "github.com/prometheus/client_model/go"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/feed/rates"
	"github.com/drm-cluster/drm/internal/node/metrics"
	"github.com/drm-cluster/drm/test/long"
)

var update = flag.Bool("update", false, "rewrite deploy/grafana/drm.json")

const (
	manual    = "../docs/metrics.md"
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

// The manual, the rules and the dashboard name only existing metrics. An alert on a missing metric would never fire.
func TestNamesExist(t *testing.T) {
	m := newMetricsWithSchedule()
	observe := metrics.CollectResources(m.Registry(), []string{"*/*"}, &rates.Rates{MessageKinds: []string{"websocket"}})
	observe(cluster.Event{Type: cluster.Started, Key: cluster.Key{Kind: "websocket", ID: "trades"}})
	exist := scrapeFamilies(t, m)
	name := regexp.MustCompile(`\bdrm_[a-z_]*[a-z]\b`)
	for _, path := range []string{manual, rules, ruleTests, dashboard} {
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
