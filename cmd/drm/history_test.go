package main

import (
	"testing"

	"github.com/drm-cluster/drm/internal/control/history"
)

func TestDowntimeWithoutAHandOffIsABound(t *testing.T) {
	for what, want := range map[string]string{
		history.Lost: "≤12s, ≤19.7s", history.Died: "≤12s, ≤19.7s", history.Outage: "≤12s, ≤19.7s", history.Drained: "12s, 19.7s",
	} {
		if got := formatEntryGap(history.Entry{What: what, Gap: &history.Gaps{Middle: 12_000, Most: 19_700}}); got != want {
			t.Errorf("%s: got %q, want %q", what, got, want)
		}
	}
}
