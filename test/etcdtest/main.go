package etcdtest

import (
	"fmt"
	"net/url"
	"os"
	"testing"

	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"
)

// Main runs the tests of a package beside an etcd, which its examples find as every program does: by etcdctl's
// variables.
func Main(m *testing.M) int {
	dir, err := os.MkdirTemp("", "drm-examples-")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	cfg, free := embed.NewConfig(), url.URL{Scheme: "http", Host: "127.0.0.1:0"}
	cfg.Dir, cfg.UnsafeNoFsync, cfg.TickMs, cfg.ElectionMs = dir, true, 10, 100
	cfg.EnableGRPCGateway = false // it reads os.Stderr as it starts, which "go test -json" and examples replace
	cfg.ZapLoggerBuilder = embed.NewZapLoggerBuilder(zap.NewNop())
	cfg.ListenPeerUrls, cfg.ListenClientUrls = []url.URL{free}, []url.URL{free}
	etcd, err := embed.StartEtcd(cfg)
	if err != nil {
		panic(fmt.Sprintf("start etcd: %v", err))
	}
	defer etcd.Close()
	<-etcd.Server.ReadyNotify()
	os.Setenv("ETCDCTL_ENDPOINTS", etcd.Clients[0].Addr().String())
	return m.Run()
}
