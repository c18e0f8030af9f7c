package natsconn

import (
	"testing"

	"github.com/drm-cluster/drm/internal/specs"
)

func TestMain(m *testing.M) {
	specs.AllowAll()
	m.Run()
}
