package natslog

import (
	"testing"

	"github.com/drm-cluster/drm/internal/testing/long"
)

func TestMain(m *testing.M) {
	long.SetParallelism(8)
	m.Run()
}
