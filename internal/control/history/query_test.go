package history_test

import (
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/internal/control/history"
)

func TestRecentCrashes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, "1", "2")
		witness := r.start("a")
		for _, reporter := range []int{unreported, fromItsSupervisor, fromAnOldSupervisor} {
			r.start("b")
			r.kill("b", reporter)
		}
		r.start("c")
		r.stopGracefully("c")
		if got := witness.RecentCrashes(); !maps.Equal(got, map[string]int{"b": 3}) {
			t.Errorf("crashes: %v, want 3 of b", got)
		}
		time.Sleep(history.CrashWindow)
		if got := witness.RecentCrashes(); len(got) > 0 {
			t.Errorf("old crashes still count: %v", got)
		}
	})
}
