// Package library_test tests package drm against etcd. The tests are not beside that package, because go mod tidy would
// then add the modules of the etcd server to the go.sum of every program that imports it.
package library_test

import (
	"os"
	"testing"

	"github.com/drm-cluster/drm/test/etcdtest"
)

func TestMain(m *testing.M) { os.Exit(etcdtest.Main(m)) }
