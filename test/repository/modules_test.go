package repository

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/builddir"
)

var downloadModules = flag.Bool("modules.download", false, "let go mod tidy download modules that are not in the cache")

const (
	modulePath = "github.com/drm-cluster/drm"
	maxModules = 45 // in the go.sum of a program that uses drm and drmtest
)

// go mod tidy records the test dependencies of every imported package in a user's go.sum. Unlike TestUserGoSumIsSmall,
// this test needs only modules that building the tests has already downloaded.
func TestLibraryTestsAddNoModules(t *testing.T) {
	const modules = "-f={{with .Module}}{{.Path}}{{end}}"
	allowed := append(listDependencies(t, modules, ".", "./drmtest"), "go.yaml.in/yaml/v3") // tests of dependencies add yaml anyway
	own := listDependencies(t, "-f={{if and .Module .Module.Main}}{{.ImportPath}}{{end}}", ".", "./drmtest")
	for _, module := range listDependencies(t, append([]string{"-test", modules}, own...)...) {
		if !slices.Contains(allowed, module) {
			t.Errorf("a test of a package that the library imports adds %s to users' go.sum; move it to test/library", module)
		}
	}
}

func listDependencies(t *testing.T, args ...string) []string {
	t.Helper()
	builddir.DependOnSources(".")
	cmd := exec.CommandContext(t.Context(), "go", append([]string{"list", "-deps"}, args...)...)
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	if err != nil || len(out) == 0 {
		t.Fatalf("%s printed %q: %v", cmd, out, err)
	}
	return slices.Compact(slices.Sorted(strings.FieldsSeq(string(out))))
}

func TestUserGoSumIsSmall(t *testing.T) {
	dir := createUserModule(t)
	tidy := exec.CommandContext(t.Context(), "go", "-C", dir, "mod", "tidy")
	if !*downloadModules {
		tidy.Env = append(os.Environ(), "GOPROXY=off", "GOSUMDB=off")
	}
	if out, err := tidy.CombinedOutput(); err != nil {
		if !*downloadModules && strings.Contains(string(out), "GOPROXY=off") {
			t.Skip("the module cache is incomplete; run this test once with -modules.download")
		}
		t.Fatalf("go mod tidy: %v\n%s", err, out)
	}
	var modules []string
	for line := range strings.Lines(readNormalized(t, filepath.Join(dir, "go.sum"))) {
		modules = append(modules, strings.Fields(line)[0])
	}
	modules = slices.Compact(modules)
	t.Logf("go.sum has %d modules", len(modules))
	if len(modules) > maxModules || slices.Contains(modules, "go.etcd.io/etcd/server/v3") {
		t.Errorf("want at most %d modules and no etcd server, got:\n%s", maxModules, strings.Join(modules, "\n"))
	}
}

// createUserModule writes a module with the README's program and a test that imports drmtest.
func createUserModule(t *testing.T) (dir string) {
	t.Helper()
	root, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	dir = t.TempDir()
	for name, text := range map[string]string{
		"go.mod":       fmt.Sprintf("module ticker\ngo 1.27.0\nrequire %s v0.0.0\nreplace %[1]s => %q\n", modulePath, root),
		"main.go":      readNormalized(t, "examples/ticker/main.go"),
		"main_test.go": fmt.Sprintf("package main\nimport _ %q\n", modulePath+"/drmtest"),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}
