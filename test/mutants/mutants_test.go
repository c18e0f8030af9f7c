package mutants

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/builddir"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
)

var (
	all   = flag.Bool("mutants.all", false, "run every mutant")
	since = flag.String("mutants.since", "", "run the mutants that are new or edited since this commit")
	in    = flag.String("mutants.in", "", "run only mutants whose tests are in directories that match this pattern")
)

// mutant is a change to the source that breaks one rule.
type mutant struct {
	rule   string // the rule, as a sentence
	broken string // how the mutant breaks the rule
	edits  []edit
	test   string // the tests that must fail: a pattern for -run
	output string // a pattern that their output must match
	in     string // the directory of the tests; empty for cluster
}

// edit replaces text in a file. A file name without a directory is in package cluster.
type edit struct{ file, from, to string }

// path returns the file's path relative to the repository root.
func (e edit) path() string {
	if strings.Contains(e.file, "/") {
		return e.file
	}
	return "cluster/" + e.file
}

// overlap matches the simulation's report of a runner that has lost its claim, or that runs beside another.
const overlap = `though its claim in the store|runs on .* and on`

// testTimeout bounds a mutant's tests. It is generous, to allow for a busy machine.
const testTimeout = 10 * time.Minute

func mutants() []mutant {
	return slices.Concat(
		doubtMutants, readingMutants,
		ageingMutants, electionMutants, limboMutants, outageMutants, planMutants, lockMutants, containMutants,
		moveMutants, startMutants, stopMutants, trustMutants, writeMutants,
		controlMutants, engineMutants, eventsMutants, helpersMutants, scheduleMutants, historyMutants, kindsMutants, leaseMutants,
		libraryMutants, metricsMutants, pollMutants, positionMutants, postMutants, redisMutants, resourcesMutants,
		serverMutants, sinkMutants, stateMutants, superviseMutants, trimMutants, webhookMutants,
		jetStreamMutants, lossMutants, dialMutants, withholdMutants,
		websocketMutants, sampleMutants, overloadMutants, isolationMutants, workMutants,
		badMessageMutants, busyMutants, exposureMutants,
	)
}

// Each mutant makes the test in its row fail with the expected output.
func TestMutantsAreCaught(t *testing.T) {
	var edited map[string]bool
	if *since != "" {
		edited = listEditedMutants(t, root(t), *since)
	}
	for _, m := range mutants() {
		t.Run(strings.ReplaceAll(m.broken, " ", "_"), func(t *testing.T) {
			overlay := mutate(t, m)
			if !*all && !edited[m.broken] {
				t.Skip("the edit applies; run with -mutants.all to see it caught")
			}
			if !regexp.MustCompile(*in).MatchString(m.testDir()) {
				t.Skip("excluded by -mutants.in")
			}
			t.Parallel()
			program := build(t, overlay, m)
			expected := regexp.MustCompile(m.output)
			output, failed := run(t, program, overlay, m, "-test.failfast")
			if failed && !expected.Match(output) { // cases in a map run in random order, so another may have failed first
				output, failed = run(t, program, overlay, m)
			}
			switch {
			case !failed:
				t.Errorf("%s\nsurvived: %s\nthough %s passed:\n%s", m.rule, m.broken, m.test, output)
			case !expected.Match(output):
				t.Errorf("%s\n%s: it was caught, but not with %q:\n%s", m.rule, m.broken, m.output, truncateOutput(output))
			}
		})
	}
}

// Every mutant compiles. One that did not would prove nothing.
func TestMutantsCompile(t *testing.T) {
	long.SkipUnlessLong(t)
	var dirs []string
	for _, m := range mutants() {
		for _, e := range m.edits {
			dirs = append(dirs, filepath.Dir(e.path()))
		}
	}
	slices.Sort(dirs)
	c := newChecker(t, slices.Compact(dirs))
	for _, m := range mutants() {
		replaced := map[string]string{}
		text := read(t, mutate(t, m))
		if err := json.Unmarshal([]byte(text), &struct{ Replace *map[string]string }{&replaced}); err != nil {
			t.Fatal(err)
		}
		for path := range replaced {
			if err := c.check(filepath.Dir(path), replaced); err != nil {
				t.Errorf("%s\n%s: %v", m.rule, m.broken, err)
			}
		}
	}
}

// mutate writes a mutant's edited files to a temporary directory, and returns the path of their overlay file.
func mutate(t *testing.T, m mutant) (overlay string) {
	t.Helper()
	dir := t.TempDir()
	replace := map[string]string{}
	for _, e := range m.edits {
		path := filepath.Join(root(t), e.path())
		if replace[path] == "" {
			replace[path] = filepath.Join(dir, filepath.Base(e.file))
			copyFile(t, path, replace[path])
		}
		text := read(t, replace[path])
		if n := strings.Count(text, e.from); n != 1 {
			t.Fatalf("%s contains this text %d times, want once:\n%s", e.file, n, e.from)
		}
		save(t, replace[path], strings.Replace(text, e.from, e.to, 1))
	}
	text, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		t.Fatal(err)
	}
	overlay = filepath.Join(dir, "overlay.json")
	save(t, overlay, string(text))
	return overlay
}

// testDir returns the directory of the mutant's tests.
func (m mutant) testDir() string { return cmp.Or(m.in, "cluster") }

// breaksEgressGuard reports whether a mutant breaks the guard that limits where specs may connect. Such a mutant runs
// only without a network, so that a mistake in its tests can't reach another machine.
func (m mutant) breaksEgressGuard() bool {
	return slices.ContainsFunc(m.edits, func(e edit) bool {
		return e.file == "resources/internal/egress/guard.go" || e.file == "resources/addresses.go"
	})
}

// build compiles a mutant's tests with an overlay.
func build(t *testing.T, overlay string, m mutant) (program string) {
	t.Helper()
	program = filepath.Join(filepath.Dir(overlay), "mutant.test")
	cmd := exec.CommandContext(t.Context(), "go", "test", "-c", "-tags=e2e", "-vet=off", "-ldflags=-s -w", "-overlay", overlay, "-o", program, "./"+m.testDir())
	cmd.Dir = root(t)
	cmd.Env = builddir.EnvWithoutRace()
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("compile the mutant: %v\n%s", err, output)
	}
	return program
}

// run runs the tests that must fail, with additional flags.
func run(t *testing.T, program, overlay string, m mutant, flags ...string) (output []byte, failed bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	args := append([]string{"-test.run", m.test}, flags...)
	if m.testDir() == "cluster" {
		args = append(args, "-sim.seeds", "60")
	} else {
		args = append(args, "-test.timeout", "1m") // one mutant makes its test hang
	}
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = filepath.Join(root(t), m.testDir())
	cmd.Env = builddir.EnvWithoutRace("-overlay=" + overlay)             // for tests that build drm
	cmd.Env = append(cmd.Env, "LONG_TESTS=1", long.ShortTimeoutEnv+"=1") // the short forms may miss a mutant
	// The tests of a mutant have neither the time nor the network to build etcd.
	if _, err := etcdtest.Build(); err != nil {
		t.Fatal(err)
	}
	if !confine(cmd) && m.breaksEgressGuard() {
		t.Skip("it breaks the egress guard, and this system can't isolate the network; run it on Linux, with ip installed")
	}
	output, err := cmd.CombinedOutput()
	if ctx.Err() != nil {
		t.Fatalf("%s: %s has not failed after %v, nor ended:\n%s", m.broken, m.test, testTimeout, truncateOutput(output))
	}
	return output, err != nil
}

func truncateOutput(output []byte) []byte { return output[:min(len(output), 3000)] }

func root(t *testing.T) string {
	t.Helper()
	dir, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func save(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

func copyFile(t *testing.T, from, to string) {
	t.Helper()
	save(t, to, read(t, from))
}
