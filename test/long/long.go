// Package long controls how much time tests may take.
//
// By default, "go test ./..." runs every kind of test in a few minutes. With LONG_TESTS=1, as in CI, each test runs in
// full.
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

// RequireBestWithin fails the test unless do returns a duration within limit in one of 50 attempts. The retries filter
// out the delays of a busy machine.
func RequireBestWithin(t *testing.T, limit time.Duration, do func() time.Duration) {
	t.Helper()
	best := do()
	for try := 1; best > limit && try < 50; try++ {
		best = min(best, do())
	}
	if best > limit {
		t.Errorf("it took %s at best, want %s", best, limit)
	}
}

// RetryUntilPass fails the test unless one of 20 attempts returns nil. Use it for tight time limits that a busy machine
// sometimes misses, whereas a real bug would fail every attempt.
func RetryUntilPass(t *testing.T, attempt func() error) {
	t.Helper()
	var wrong error
	for range 20 {
		if wrong = attempt(); wrong == nil {
			return
		}
	}
	t.Errorf("in each attempt: %v", wrong)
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
