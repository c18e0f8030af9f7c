package offered

import (
	"fmt"
	"os"
	"testing"

	"github.com/drm-cluster/drm/test/fleet"
	"github.com/drm-cluster/drm/test/long"
)

var locateDrm func() string // returns the path of drm, which is built once

func TestMain(m *testing.M) { os.Exit(run(m)) }

func run(m *testing.M) int {
	dir, err := os.MkdirTemp("", "drm-offered-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	if locateDrm, err = fleet.BuildAhead(dir); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	long.SetParallelism(8)
	return m.Run()
}
