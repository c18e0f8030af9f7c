//go:build linux

package fleet

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/test/builddir"
)

// Build builds the command drm into a directory and returns its path. It is to be called inside the repository;
// flags are for "go build", such as -race.
func Build(dir string, flags ...string) (string, error) {
	root, err := Root()
	if err != nil {
		return "", err
	}
	if err := dependOnSources(root); err != nil {
		return "", fmt.Errorf("build drm: %w", err)
	}
	return build(root, dir, flags)
}

// ErrNoHistory tells that the repository lacks a commit, as a shallow clone does.
var ErrNoHistory = errors.New("the commit is not in this repository; git fetch --unshallow may bring it")

// BuildOf does as Build with the sources of an earlier commit.
func BuildOf(commit, dir string, flags ...string) (string, error) {
	root, err := Root()
	if err != nil {
		return "", err
	}
	if exec.Command("git", "-C", root, "cat-file", "-e", commit+"^{commit}").Run() != nil {
		return "", fmt.Errorf("build drm of %s: %w", commit, ErrNoHistory)
	}
	sources, unlock, err := builddir.Lock("drm-" + commit)
	if err != nil {
		return "", err
	}
	defer unlock()
	// Always at the same place: the compiler's cache goes by it.
	unpack := exec.Command("sh", "-c", `git -C "$0" archive "$1" | tar -x -C "$2"`, root, commit, sources)
	if out, err := unpack.CombinedOutput(); err != nil {
		return "", fmt.Errorf("unpack drm of %s: %w\n%s", commit, err, out)
	}
	return build(sources, dir, flags)
}

// build builds the drm whose sources are below root. To link it takes seconds, and several packages test the same one:
// so it is kept, "go build" leaves alone what is up to date, and dir gets a link to it.
func build(root, dir string, flags []string) (string, error) {
	program := filepath.Join(dir, "drm")
	if slices.ContainsFunc(flags, func(f string) bool { return strings.HasPrefix(f, "-overlay") }) {
		return program, compile(root, program, flags) // nobody else wants that one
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
	// Without what only a debugger needs, and the state of the repository, it is linked in half the time, and less
	// often.
	args := slices.Concat([]string{"build", "-ldflags=-s -w", "-buildvcs=false", "-o", program}, flags, []string{"./cmd/drm"})
	cmd := exec.Command("go", args...)
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build drm: %w\n%s", err, out)
	}
	return nil
}

// dependOnSources makes "go test" run the tests again after any change to the module. It remembers good results, and
// knows of the files that a test opened, but not of those that a compiler did which the test has started.
func dependOnSources(root string) error {
	return filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && d.Name() == ".git" {
			return filepath.SkipDir
		}
		return err
	})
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
