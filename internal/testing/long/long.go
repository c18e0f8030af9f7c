// Package long controls how much time tests may take.
//
// By default, slow tests are skipped or run fewer rounds. With LONG_TESTS=1, each test runs in full. The build tag e2e
// is independent of that: it adds the tests that need another program, or are slow to build or to run.
package long

import (
	"flag"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"testing"
	"time"
)

// Enabled reports whether LONG_TESTS=1 is set.
func Enabled() bool { return os.Getenv("LONG_TESTS") == "1" }

// SkipUnlessLong skips the test unless LONG_TESTS=1 or -run is set. Use it for slow tests that have quicker
// counterparts.
func SkipUnlessLong(t *testing.T) {
	t.Helper()
	if !Enabled() && flag.Lookup("test.run").Value.String() == "" {
		t.Skip("slow test; name it with -run, or set LONG_TESTS=1")
	}
}

// Count returns all if LONG_TESTS=1 is set, and otherwise few.
func Count(few, all int) int {
	if Enabled() {
		return all
	}
	return few
}

// ShortTimeoutEnv is the environment variable that shortens Timeout. Mutation tests set it, because a broken build may
// never reach the awaited state.
const ShortTimeoutEnv = "IMPATIENT_TESTS"

// Timeout returns the timeout for an event that must eventually happen. It is not a performance limit, and allows for
// a busy machine that is ten times slower.
func Timeout() time.Duration {
	if os.Getenv(ShortTimeoutEnv) != "" {
		return 40 * time.Second
	}
	return 3 * time.Minute
}

// SetParallelism sets the default of -parallel, so that tests that mostly wait run concurrently even on few CPUs. Call
// it from TestMain. An explicit -parallel flag overrides it.
func SetParallelism(tests int) {
	if err := flag.Set("test.parallel", strconv.Itoa(tests)); err != nil {
		panic(err)
	}
}

// Race reports whether this program was built with the race detector, which makes it about ten times slower.
func Race() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

// RaceFlags returns the flags for go build that give a program the race detector if this one has it.
func RaceFlags() []string {
	if Race() {
		return []string{"-race"}
	}
	return nil
}

// ForRace returns reduced under the race detector, and otherwise full.
func ForRace(reduced, full int) int {
	if Race() {
		return reduced
	}
	return full
}
