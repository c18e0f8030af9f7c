//go:build e2e

package offered

import (
	"errors"
	"flag"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
)

var recordFlag = flag.String("record", "", "record this commit as a release, in a new directory of that name")

// With -record, this test writes the directory of a release. Otherwise it
// records the working tree and discards the result, so that the recorder still works at the next release. Either record
// must pass the checks of a release.
func TestRecord(t *testing.T) {
	if *recordFlag == "" {
		long.SkipUnlessLong(t)
		recordRelease(t, "../..")
		return
	}
	if !regexp.MustCompile(`^[0-9a-f]{7}$`).MatchString(*recordFlag) {
		t.Fatalf("-record is %q, want the first seven digits of a commit", *recordFlag)
	}
	if _, err := os.Stat(*recordFlag); !errors.Is(err, os.ErrNotExist) {
		t.Fatalf("%s is recorded already, and a record never changes", *recordFlag)
	}
	sources := t.TempDir()
	must(t, fleet.Unpack(*recordFlag, sources))
	if dir := recordRelease(t, sources); !t.Failed() {
		must(t, os.CopyFS(*recordFlag, os.DirFS(dir)))
	}
}

// recording is the record of one release while it is written.
type recording struct {
	sources string // the root of the release's module
	program string // the release's drm
	dir     string // the record
}

// recordRelease records the module at sources in a temporary directory, which it returns, and checks the current drm
// against the record.
func recordRelease(t *testing.T, sources string) (dir string) {
	r := recording{sources: sources, dir: t.TempDir()}
	r.program = r.buildProgram(t, "./cmd/drm")
	// Each subtest stops its servers before the next begins.
	if t.Run("outside", r.recordOutside) && t.Run("stored", r.recordStored) {
		t.Run("check", func(t *testing.T) {
			checkFlags(t, r.dir)
			checkExitCodes(t, r.dir)
			checkSpecs(t, r.dir)
			checkRoutesAndMetrics(t, r.dir)
			checkArchive(t, r.dir)
		})
	}
	return r.dir
}

// buildProgram builds a package or file in the release's module, and returns the program's path.
func (r recording) buildProgram(t *testing.T, source string) string {
	t.Helper()
	program := filepath.Join(t.TempDir(), "drm")
	runGo(t, r.sources, "build", "-buildvcs=false", "-ldflags=-s -w", "-o", program, source)
	return program
}

// writeFile writes a file of the record. An empty one would check nothing, and fails the test.
func (r recording) writeFile(t *testing.T, name, text string) {
	t.Helper()
	if text == "" {
		t.Fatalf("found nothing for %s", name)
	}
	path := filepath.Join(r.dir, name)
	must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	must(t, os.WriteFile(path, []byte(text), 0o600))
}

// runDrm runs the release's drm, and returns its output. It fails the test if drm fails.
func (r recording) runDrm(t *testing.T, args ...string) string {
	t.Helper()
	code, output := runProgram(t, r.program, args...)
	if code != 0 {
		t.Fatalf("drm %s exited with %d, want 0:\n%s", args, code, output)
	}
	return output
}
