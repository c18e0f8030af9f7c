//go:build linux && e2e

package isolation

import (
	"flag"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/provider"
)

var (
	allFlag    = flag.Bool("isolation.all", false, "play every scenario, instead of a sample")
	commitFlag = flag.String("isolation.commit", "", "let TestProcesses judge the drm of this commit, instead of the working tree")
)

func TestMain(m *testing.M) {
	long.SetParallelism(8)
	os.Exit(m.Run())
}

// One resource's trouble stays its own. The sample leaves out the neighbours that use other hosts, or fail at once.
func TestVirtualTime(t *testing.T) {
	run := func(name string, k *kind, play func(*stage)) {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { play(newStage(t, startVirtualNode(t), k)) })
		})
	}
	for _, sc := range listScenarios() {
		failsAtOnce := strings.HasPrefix(sc.name, "refused") || strings.HasPrefix(sc.name, "failing")
		if !sc.kind.needsProcesses && (sc.sameHost && !failsAtOnce || *allFlag) {
			run(sc.String(), sc.kind, func(s *stage) { s.playTrouble(sc) })
		}
	}
	run("overloaded-websockets", websockets, (*stage).playOverloadedHost)
	run("overloaded-streams", streams, (*stage).playOverloadedHost)
	run("slow-polls", polls, func(s *stage) { s.playSlowService(provider.Handshakes, 3*period-period/20, 120, 120) })
	run("slow-long_polls", longPolls, func(s *stage) { s.playSlowService(provider.Handshakes, 9*time.Second, 500, 500) })
	run("slow-sinks", websockets, func(s *stage) { s.playSlowService(provider.Sink, 4*time.Second, 200, 200) })
}

// sample names the scenarios that real processes always play.
var sample = []string{
	"hanging_request-webhooks-same_host", "hanging_login-webhooks-same_host", "hanging_greeting-websockets-same_host",
	"hanging_request-streams-same_host", "hanging_sink-redis-same_host", "refusing_sink-exports-same_host",
	"throttled-polls-same_host",
}

// The same with real processes. -isolation.all adds the scenarios that virtual time can't play.
func TestProcesses(t *testing.T) {
	build := fleet.Build
	if *commitFlag != "" {
		build = func(dir string, flags ...string) (string, error) { return fleet.BuildOf(*commitFlag, dir, flags...) }
	}
	program, err := build(t.TempDir())
	must(t, err)
	run := func(name string, k *kind, play func(*stage)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			play(newStage(t, startProcesses(t, program), k))
		})
	}
	run("reused_id-webhooks", webhooks, (*stage).playReusedID)
	run("slow-webhooks", webhooks, func(s *stage) { s.playSlowService(provider.Handshakes, 5*time.Second, 30, 120) })
	for _, sc := range listScenarios() {
		if slices.Contains(sample, sc.String()) || *allFlag && sc.kind.needsProcesses {
			run(sc.String(), sc.kind, func(s *stage) { s.playTrouble(sc) })
		}
	}
}
