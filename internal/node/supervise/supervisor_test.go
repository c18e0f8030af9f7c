//go:build unix

package supervise

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

func TestAFrozenWorkerLastRanAtItsLastRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const now, ended = cluster.Instant(time.Hour), 10 * time.Millisecond
		s := &supervisor{clock: func() cluster.Instant { return now }}
		for renewed, want := range map[time.Duration]time.Duration{400 * time.Millisecond: ended, 5 * time.Second: 5 * time.Second} {
			g := &nodeState{Renewed: now.Add(-renewed)}
			if got := s.sinceLastRun(g, time.Now().Add(-ended)); got != want {
				t.Errorf("a worker that renewed %v ago last ran %v ago, want %v", renewed, got, want)
			}
		}
	})
}
