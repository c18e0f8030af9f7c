//go:build linux && e2e

package ageing

import (
	"flag"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/fleet"
)

var (
	cyclesFlag = flag.Int("ageing.cycles", 3, "how many generations of customers come and leave")
	commitFlag = flag.String("ageing.commit", "", "judge the drm of this commit, instead of the working tree")
)

// A cluster whose customers have left is as it began, and has accounted for all their events.
func TestAgeing(t *testing.T) {
	build := fleet.Build
	if *commitFlag != "" {
		build = func(dir string, flags ...string) (string, error) { return fleet.BuildOf(*commitFlag, dir, flags...) }
	}
	program, err := build(t.TempDir())
	must(t, err)
	s := startStage(t, program)
	s.addResident()
	stored := s.takeInventory()

	s.playCycle(1, func() {})
	s.playShortage()
	warm := s.measureNode()
	s.addLeftovers()
	s.playCycle(2, s.restartEtcd)
	for n := 3; n <= *cyclesFlag; n++ {
		s.playCycle(n, func() {})
	}
	s.judgeInventory(stored)
	s.judgeNode(warm)
}
