// Package builddir provides directories in which test packages share the programs that they build.
package builddir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// Lock returns the named directory, which outlasts the test run. Other callers, in any process, wait until unlock is
// called.
func Lock(name string) (dir string, unlock func(), err error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		cache = os.TempDir()
	}
	dir = filepath.Join(cache, "drm-tests", name)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", nil, fmt.Errorf("create build directory: %w", err)
	}
	lock, err := os.Create(dir + ".lock")
	if err != nil {
		return "", nil, fmt.Errorf("lock build directory: %w", err)
	}
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		err = unix.Flock(int(lock.Fd()), unix.LOCK_EX)
	}
	if err != nil {
		return "", nil, errors.Join(fmt.Errorf("lock build directory: %w", err), lock.Close())
	}
	return dir, func() { _ = lock.Close() }, nil
}

// EnvWithoutRace returns the environment for a go command that builds without the race detector, with flags added to
// GOFLAGS. It keeps the other settings, because each new combination compiles all dependencies again. If GOFLAGS has
// -race, cgo is taken to be on for that alone, and the build is without it, as drm is shipped.
func EnvWithoutRace(flags ...string) []string {
	env, goflags := os.Environ(), strings.Fields(os.Getenv("GOFLAGS"))
	if i := slices.Index(goflags, "-race"); i >= 0 {
		env, goflags = append(env, "CGO_ENABLED=0"), slices.Delete(goflags, i, i+1)
	}
	return append(env, "GOFLAGS="+strings.Join(append(goflags, flags...), " "))
}

// Root returns the directory of the module that the working directory is in.
func Root() (string, error) {
	out, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		return "", fmt.Errorf("find the module: %w", err)
	}
	file := strings.TrimSpace(string(out))
	if file == "" || file == os.DevNull {
		return "", fmt.Errorf("find the module: %w", fs.ErrNotExist)
	}
	return filepath.Dir(file), nil
}
