//go:build linux

package fleet

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/testing/builddir"
)

// Build builds cmd/drm into dir and returns the binary's path. The working directory must be inside the repository.
// flags are passed to "go build".
func Build(dir string, flags ...string) (string, error) {
	root, err := builddir.Root()
	if err != nil {
		return "", err
	}
	builddir.DependOnSources(root)
	return build(root, dir, flags)
}

// BuildAhead is Build for TestMain. It returns a function that tests call for the binary's path: go test ignores the
// files that are opened before m.Run, and would report a cached result after a change to drm.
func BuildAhead(dir string, flags ...string) (locate func() string, err error) {
	root, err := builddir.Root()
	if err != nil {
		return nil, err
	}
	program, err := build(root, dir, flags)
	return sync.OnceValue(func() string {
		builddir.DependOnSources(root)
		return program
	}), err
}

// ErrNoHistory means that the repository lacks a commit, for example in a shallow clone.
var ErrNoHistory = errors.New("the commit is not in this repository; git fetch --unshallow may bring it")

// Releases are the commits of the releases in docs/upgrades.md, from 0.1 on.
var Releases = []string{"fab449e", "698f37b", "69f4c37", "0ffba71", "447d8bf", "cbef05a", "5fef99d"}

// LastRelease is the only release with which this version shares a cluster.
var LastRelease = Releases[len(Releases)-1]

// BuildOf is like Build, but uses the sources of an earlier commit.
func BuildOf(commit, dir string, flags ...string) (string, error) {
	sources, unlock, err := builddir.Lock("drm-" + commit) // a fixed path, because the build cache is keyed by it
	if err != nil {
		return "", err
	}
	defer unlock()
	if err := Unpack(commit, sources); err != nil {
		return "", err
	}
	return build(sources, dir, flags)
}

// Unpack writes the files of a commit into dir. The error matches ErrNoHistory if the repository lacks the commit.
func Unpack(commit, dir string) error {
	root, err := builddir.Root()
	if err != nil {
		return err
	}
	if exec.Command("git", "-C", root, "cat-file", "-e", commit+"^{commit}").Run() != nil {
		return fmt.Errorf("unpack drm of %s: %w", commit, ErrNoHistory)
	}
	unpack := exec.Command("sh", "-c", `git -C "$0" archive "$1" | tar -x -C "$2"`, root, commit, dir)
	if out, err := unpack.CombinedOutput(); err != nil {
		return fmt.Errorf("unpack drm of %s: %w\n%s", commit, err, out)
	}
	return nil
}

// build builds drm from the sources at root. Linking takes seconds and several packages test the same binary, so it is
// cached, rebuilt only if stale, and hard-linked into dir.
func build(root, dir string, flags []string) (string, error) {
	program := filepath.Join(dir, "drm")
	if slices.ContainsFunc(flags, func(f string) bool { return strings.HasPrefix(f, "-overlay") }) {
		return program, compile(root, program, flags) // an overlay build is not shared
	}
	kept, unlock, err := builddir.Lock(fmt.Sprintf("drm-%.8x", sha256.Sum256([]byte(root+"\x00"+strings.Join(flags, "\x00")))))
	if err != nil {
		return "", err
	}
	defer unlock()
	common := filepath.Join(kept, "drm")
	if err := compile(root, common, flags); err != nil {
		return "", err
	}
	if os.Link(common, program) == nil {
		return program, nil
	}
	text, err := os.ReadFile(common) // dir is on another file system
	if err == nil {
		err = os.WriteFile(program, text, 0o755)
	}
	if err != nil {
		return "", fmt.Errorf("build drm: %w", err)
	}
	return program, nil
}

func compile(root, program string, flags []string) error {
	// Omitting debug information halves the link time, and omitting VCS information avoids relinking.
	args := slices.Concat([]string{"build", "-ldflags=-s -w " + timeouts.LinkerFlag, "-buildvcs=false", "-o", program}, flags, []string{"./cmd/drm"})
	cmd := exec.Command("go", args...)
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build drm: %w\n%s", err, out)
	}
	return nil
}
