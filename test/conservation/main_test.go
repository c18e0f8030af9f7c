//go:build linux

package conservation

import (
	"os"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/long"
)

func TestMain(m *testing.M) {
	long.SetParallelism(4)
	os.Exit(m.Run())
}
