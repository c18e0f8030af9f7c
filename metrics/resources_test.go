package metrics

import (
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/metrics/rates"
)

func TestResourceMetricsAreSelectedAndBounded(t *testing.T) {
	m, counts := New(Options{}), rates.New("a", nil)
	counts.MessageKinds = []string{"websocket"}
	observe := CollectResources(m.Registry(), []string{"websocket/vip", "*/bulk-*"}, counts)
	start := func(kind, id string) cluster.Key {
		key := cluster.Key{Kind: kind, ID: id}
		observe(cluster.Event{Type: cluster.Started, Key: key})
		return key
	}
	expect := func(series int, lines ...string) {
		t.Helper()
		w := httptest.NewRecorder()
		m.Handler().ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
		if got := strings.Count(w.Body.String(), "drm_resource_messages_total{"); got != series {
			t.Errorf("%d resources have series; want %d", got, series)
		}
		for _, line := range lines {
			if !strings.Contains(w.Body.String(), line+"\n") {
				t.Errorf("missing: %s", line)
			}
		}
	}
	const labels = `{kind="websocket",resource="vip"} `
	vip := start("websocket", "vip")
	start("websocket", "unselected")
	start("custom", "bulk-0")
	expect(1, "drm_resource_messages_total"+labels+"0", "drm_resource_last_message_timestamp_seconds"+labels+"0")
	counts.Count(vip, rates.Errors, 2)
	counts.Record(vip, 1, time.UnixMilli(1500), "", nil)
	for i := range 1004 {
		start("websocket", "bulk-"+strconv.Itoa(i))
	}
	expect(1000, "drm_resource_errors_total"+labels+"2", "drm_resource_last_message_timestamp_seconds"+labels+"1.5", "drm_resource_metrics_omitted 5")
	observe(cluster.Event{Type: cluster.Stopped, Key: vip})
	expect(1000, "drm_resource_metrics_omitted 4")
}

func TestCheckResourcePatterns(t *testing.T) {
	for pattern, valid := range map[string]bool{"a/b": true, "*/*": true, "a/b-[0-9]": true, "a": false, "*": false, "a/": false, "a/[": false, "a/b/c": false} {
		if err := CheckResourcePatterns([]string{pattern}); (err == nil) != valid {
			t.Errorf("%q: %v", pattern, err)
		}
	}
}
