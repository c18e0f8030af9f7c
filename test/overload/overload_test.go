//go:build linux && e2e

package overload

import (
	"flag"
	"os"
	"slices"
	"sync"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
)

var (
	allFlag    = flag.Bool("overload.all", false, "play every scenario, instead of a sample")
	commitFlag = flag.String("overload.commit", "", "judge the drm of this commit, instead of the working tree")
)

func TestMain(m *testing.M) {
	long.SetParallelism(8)
	os.Exit(m.Run())
}

// Overload slows drm down, and never collapses it. -run Overload/SLOW-KIND selects scenarios.
func TestOverload(t *testing.T) {
	build := fleet.Build
	if *commitFlag != "" {
		build = func(dir string, flags ...string) (string, error) { return fleet.BuildOf(*commitFlag, dir, flags...) }
	}
	program, err := build(t.TempDir())
	must(t, err)
	// Each scenario with a slow CPU makes thousands of TLS handshakes. Several at once would slow everything down.
	var cpuTurn sync.Mutex
	for _, sc := range scenarios {
		if sc.sampled || *allFlag {
			t.Run(sc.String(), func(t *testing.T) {
				t.Parallel()
				if sc.slow == slowCPU {
					cpuTurn.Lock()
					t.Cleanup(cpuTurn.Unlock)
				}
				startStage(t, program, sc).play()
			})
		}
	}
	for _, k := range []*kind{websockets, streams, webhooks} {
		if k == websockets || *allFlag {
			t.Run("burst-"+k.name, func(t *testing.T) {
				t.Parallel()
				playBurst(t, program, k)
			})
		}
	}
	for _, k := range []*kind{websockets, redisStreams} {
		if k == websockets || *allFlag {
			t.Run("starved-"+k.name, func(t *testing.T) {
				t.Parallel()
				playStarvation(t, program, k)
			})
		}
	}
	// These scenarios run alone. Their server would keep the providers in this process from the CPU for seconds.
	t.Run("memory-websockets", func(t *testing.T) { playFullBuffers(t, program) })
	for _, k := range []*kind{websockets, streams} {
		if k == websockets || *allFlag {
			t.Run("snapshots-"+k.name, func(t *testing.T) { playSnapshots(t, program, k) })
		}
	}
	for _, l := range loads {
		for _, src := range sources {
			if slices.Contains(l.sample, src.name) || *allFlag {
				t.Run(l.name+"-"+src.name, func(t *testing.T) { playOutage(t, program, l, src) })
			}
		}
	}
}
