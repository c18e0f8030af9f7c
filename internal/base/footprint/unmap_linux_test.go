package footprint

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/builddir"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// Unmapped pages of the executable leave the resident set, and are faulted in again when needed.
func TestProgramReleasesPages(t *testing.T) {
	before := mappedFileKiB(t)
	Shrink()
	if after := mappedFileKiB(t); after >= before {
		t.Errorf("%d KiB of files are mapped, as many as before: %d", after, before)
	}
}

// Distributions build position-independent executables, whose read-only data is relocated at load time.
func TestPositionIndependentProgramKeepsRunning(t *testing.T) {
	long.SkipUnlessLong(t) // the standard library is compiled once more for it
	program := filepath.Join(t.TempDir(), "test")
	build := exec.CommandContext(t.Context(), "go", "test", "-c", "-buildmode=pie", "-o", program, ".")
	build.Env = builddir.EnvWithoutRace()
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if out, err := exec.CommandContext(t.Context(), program, "-test.run", "^TestProgramReleasesPages$").CombinedOutput(); err != nil {
		t.Errorf("%v\n%.500s", err, out)
	}
}

// mappedFileKiB returns the resident size of this process's file mappings, in KiB.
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
