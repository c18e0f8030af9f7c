package etcdtest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"go.etcd.io/etcd/api/v3/version"

	"github.com/drm-cluster/drm/internal/testing/builddir"
)

// FindTool returns the path of etcdctl or etcdutl on PATH. If there is none, it builds and caches the one that matches
// drm's etcd client, in a module of its own, because go install refuses the replace directives in the tools' go.mod.
func FindTool(ctx context.Context, name string) (string, error) {
	if program, err := exec.LookPath(name); err == nil {
		return program, nil
	}
	dir, unlock, err := builddir.Lock(name + "-" + version.Version)
	if err != nil {
		return "", err
	}
	defer unlock()
	program := filepath.Join(dir, name)
	if _, err := os.Stat(program); err == nil {
		return program, nil
	}
	build := exec.CommandContext(ctx, "sh", "-c", `rm -f go.mod && go mod init build && go get "$0@v$1" && go build -o "$2" "$0"`,
		"go.etcd.io/etcd/"+name+"/v3", version.Version, name)
	build.Dir, build.Env = dir, initialEnv
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build %s, which is not on PATH: %w\n%s", name, err, out)
	}
	return program, nil
}
