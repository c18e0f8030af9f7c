package drm_test

import (
	"os"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
)

func TestMain(m *testing.M) { os.Exit(etcdtest.Main(m)) }
