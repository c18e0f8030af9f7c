package etcdtest

import (
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"

	"github.com/drm-cluster/drm/internal/testing/builddir"
)

const sourceDir = "./internal/testing/etcdtest/etcd"

// Recorded at start-up, because tests may change both before the first call of Build.
var (
	initialDir, _ = os.Getwd()
	initialEnv    = builddir.EnvWithoutRace()
)

// Build returns the path of the command in ./etcd. All test packages share one executable in the user's cache
// directory, which is built again only when its source or go.mod changes.
func Build() (program string, err error) {
	if program, err = buildOnce(); err != nil {
		return "", fmt.Errorf("build etcd: %w", err)
	}
	return program, nil
}

var buildOnce = sync.OnceValues(func() (string, error) {
	root := findModuleRoot(initialDir)
	// Asking go build whether the executable is up to date would cost each test package a second.
	hash := sha256.New()
	for _, name := range []string{"go.mod", sourceDir + "/main.go"} {
		text, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			return "", err
		}
		hash.Write(text)
	}
	dir, unlock, err := builddir.Lock(fmt.Sprintf("etcd-%s-%s-%.8x", runtime.GOOS, runtime.GOARCH, hash.Sum(nil)))
	if err != nil {
		return "", err
	}
	defer unlock()
	program := filepath.Join(dir, "etcd")
	if _, err := os.Stat(program); err == nil {
		return program, nil
	}
	cmd := exec.Command("go", "build", "-buildvcs=false", "-ldflags=-s -w", "-o", program+".new", sourceDir)
	cmd.Dir, cmd.Env = root, initialEnv
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("%w\n%s", err, out)
	}
	return program, os.Rename(program+".new", program)
})

// findModuleRoot returns the nearest directory at or above dir that has a go.mod, or else the file system's root.
func findModuleRoot(dir string) string {
	if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil || dir == filepath.Dir(dir) {
		return dir
	}
	return findModuleRoot(filepath.Dir(dir))
}

// newCommand returns a command without ETCD_ variables: etcd refuses an option that both a variable and a flag set.
func newCommand(program string, args []string) *exec.Cmd {
	cmd := exec.Command(program, args...)
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "ETCD_") })
	return cmd
}
