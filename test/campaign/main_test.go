//go:build linux

package campaign

import (
	"os"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/long"
)

func TestMain(m *testing.M) {
	if code, ran := runInNetNamespace(); ran {
		os.Exit(code)
	}
	long.SetParallelism(4)
	os.Exit(m.Run())
}
