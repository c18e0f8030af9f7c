package history_test

import (
	"fmt"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/internal/base/crashloop"
)

func TestRecentCrashes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, "1", "2")
		witness := r.start("a")
		for _, reporter := range []int{unreported, fromItsSupervisor, byRevocation} {
			r.start("b")
			r.kill("b", reporter)
		}
		r.start("c")
		r.stopGracefully("c")
		if got := witness.RecentCrashes(); !maps.Equal(got, map[string]int{"b": 3}) {
			t.Errorf("crashes: %v, want 3 of b", got)
		}
		time.Sleep(crashloop.Window)
		if got := witness.RecentCrashes(); len(got) > 0 {
			t.Errorf("old crashes still count: %v", got)
		}
	})
}

func TestRecentCrashesUnderNewNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, "1", "2")
		witness := r.start("a")
		r.start("restarted")
		for name, reporter := range []int{unreported, fromItsSupervisor, byRevocation} {
			r.start(fmt.Sprint("pod-", name))
			r.kill(fmt.Sprint("pod-", name), reporter)
			r.stopGracefully("restarted")
			r.start("restarted")
		}
		if got := witness.RecentCrashes(); !maps.Equal(got, map[string]int{"pod-2": 3}) {
			t.Errorf("crashes: %v, want 3 of pod-2", got)
		}
	})
}
