package footprint

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/test/builddir"
	"github.com/drm-cluster/drm/test/long"
)

// What has been given back of the program isn't this process's any more, and what the process needs of it comes back.
func TestAProgramGivesPagesBack(t *testing.T) {
	before := mappedFileKiB(t)
	Shrink()
	if after := mappedFileKiB(t); after >= before {
		t.Errorf("%d KiB of files are mapped, as many as before: %d", after, before)
	}
}

// Distributions build programs that can be loaded anywhere: their constants are changed when they are loaded.
func TestAPositionIndependentProgramGoesOn(t *testing.T) {
	long.Only(t) // the standard library is compiled once more for it
	program := filepath.Join(t.TempDir(), "test")
	build := exec.CommandContext(t.Context(), "go", "test", "-c", "-buildmode=pie", "-o", program, ".")
	build.Env = builddir.EnvWithoutRace()
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if out, err := exec.CommandContext(t.Context(), program, "-test.run", "^TestAProgramGivesPagesBack$").CombinedOutput(); err != nil {
		t.Errorf("%v\n%.500s", err, out)
	}
}

// mappedFileKiB is how many KiB of files this process has mapped.
func mappedFileKiB(t *testing.T) int {
	t.Helper()
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(status), "RssFile:")
	n, err := strconv.Atoi(strings.Fields(rest)[0])
	if err != nil {
		t.Fatal(err)
	}
	return n
}
