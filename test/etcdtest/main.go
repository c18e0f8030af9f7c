package etcdtest

import (
	"os"
	"testing"

	"github.com/drm-cluster/drm/test/ports"
)

// Main runs the tests of a package beside an etcd member, which examples find through ETCDCTL_ENDPOINTS.
func Main(m *testing.M) int {
	dir, err := os.MkdirTemp("", "drm-examples-")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	address, release, err := ports.Reserve("127.0.0.1")
	if err != nil {
		panic(err)
	}
	defer release()
	s := &Server{Endpoint: "http://" + address, Dir: dir}
	if err := s.startProcess("127.0.0.1:0"); err != nil {
		panic(err)
	}
	defer s.kill()
	os.Setenv("ETCDCTL_ENDPOINTS", address)
	return m.Run()
}
