// Package library_test tests package drm against etcd. Unlike the tests beside that package, these may import any module
// without adding it to users' go.sum.
package library_test

import (
	"os"
	"testing"

	"github.com/drm-cluster/drm/test/etcdtest"
)

func TestMain(m *testing.M) { os.Exit(etcdtest.Main(m)) }
