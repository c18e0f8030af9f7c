package main

import (
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
)

// drm events says so when its limit in bytes leaves out events that --limit selects.
func TestEventsReportsWhatItsSizeLimitOmits(t *testing.T) {
	t.Parallel()
	env := etcdEnv(etcdtest.Start(t).Endpoint)
	for range 24 {
		if code, _, stderr := callDRM(env, "publish", "orders", "--data", strings.Repeat("x", 200<<10)); code != exitOK {
			t.Fatal(stderr)
		}
	}
	for limit, want := range map[string]bool{"all": true, "10": false} {
		if _, _, stderr := callDRM(env, "events", "orders", "--limit", limit); strings.Contains(stderr, "--after 0") != want {
			t.Errorf("--limit %s: want a hint at the older events: %v, got %q", limit, want, stderr)
		}
	}
}
