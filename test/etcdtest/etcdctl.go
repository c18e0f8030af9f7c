package etcdtest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"go.etcd.io/etcd/api/v3/version"

	"github.com/drm-cluster/drm/test/builddir"
)

// FindEtcdctl returns the path of the etcdctl on PATH. If there is none, it builds and caches the one that matches drm's
// etcd client, in a module of its own, because go install refuses the replace directives in etcdctl's go.mod.
func FindEtcdctl(ctx context.Context) (string, error) {
	if program, err := exec.LookPath("etcdctl"); err == nil {
		return program, nil
	}
	dir, unlock, err := builddir.Lock("etcdctl-" + version.Version)
	if err != nil {
		return "", err
	}
	defer unlock()
	program := filepath.Join(dir, "etcdctl")
	if _, err := os.Stat(program); err == nil {
		return program, nil
	}
	build := exec.CommandContext(ctx, "sh", "-c", `rm -f go.mod && go mod init build && go get "$0@v$1" && go build -o etcdctl "$0"`,
		"go.etcd.io/etcd/etcdctl/v3", version.Version)
	build.Dir, build.Env = dir, initialEnv
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build etcdctl, which is not on PATH: %w\n%s", err, out)
	}
	return program, nil
}
