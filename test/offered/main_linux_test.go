package offered

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
)

var locateDrm func() string // returns the path of drm, which is built once

func TestMain(m *testing.M) { os.Exit(run(m)) }

func run(m *testing.M) int {
	dir, err := os.MkdirTemp("", "drm-offered-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	if locateDrm, err = fleet.BuildAhead(dir); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	long.SetParallelism(8)
	return m.Run()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func readText(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)
	return string(text)
}

// listFiles returns the paths below dir that match pattern, and fails the test if there is none.
func listFiles(t *testing.T, dir, pattern string) []string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, pattern))
	if err != nil || len(paths) == 0 {
		t.Fatalf("%s has no %s: %v", dir, pattern, err)
	}
	return paths
}

// runGo runs the go command in dir, and returns the words of its output.
func runGo(t *testing.T, dir string, args ...string) []string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Dir, cmd.Stderr = dir, t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v", cmd, err)
	}
	return strings.Fields(string(out))
}

// newFleet returns a fleet of program on etcd, without nodes. The end of the test closes it.
func newFleet(t *testing.T, program string, etcd *etcdtest.Server) *fleet.Fleet {
	t.Helper()
	f, err := fleet.New(fleet.Config{
		Program: program, Dir: t.TempDir(), Client: etcdtest.Client(t, etcd.Endpoints()), Prefix: "/drm/", Flags: []string{fleet.WaitForEtcdFlag},
	})
	must(t, err)
	t.Cleanup(f.Close)
	return f
}
