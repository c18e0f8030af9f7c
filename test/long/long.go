// Package long tells tests how much time they have.
//
// "go test ./..." is for whoever changes something, and runs every kind of test in a few minutes. With LONG_TESTS=1 in
// its environment each of them does all that it can: CI runs it so.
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

// Wanted tells whether the long form is asked for.
func Wanted() bool { return os.Getenv("LONG_TESTS") == "1" }

// Only leaves a test to the long form, and to whoever asks for it with -run: one that takes many seconds, and has
// quicker ones of its kind beside it.
func Only(t *testing.T) {
	t.Helper()
	if !Wanted() && flag.Lookup("test.run").Value.String() == "" {
		t.Skip("it takes long; name it with -run, or set LONG_TESTS=1")
	}
}

// Count returns how many of something to try: a few, or all when the long form is asked for.
func Count(few, all int) int {
	if Wanted() {
		return all
	}
	return few
}

// Impatient in the environment has tests wait for less: where a rule is broken on purpose, what they wait for
// never comes.
const Impatient = "IMPATIENT_TESTS"

// Patience is how long a test waits for what must come to pass by itself. It is no promise but the point where waiting
// is pointless: on a machine that is busy with something else all takes ten times as long.
func Patience() time.Duration {
	if os.Getenv(Impatient) != "" {
		return 40 * time.Second
	}
	return 3 * time.Minute
}

// AtBest requires that something can be done within a limit; do returns what it took. A machine that is busy adds to
// that, now and then or often, so it is tried again.
func AtBest(t *testing.T, limit time.Duration, do func() time.Duration) {
	t.Helper()
	best := do()
	for try := 1; best > limit && try < 50; try++ {
		best = min(best, do())
	}
	if best > limit {
		t.Errorf("it took %s at best, want %s", best, limit)
	}
}

// Once requires that one of many attempts comes out well; each returns what is wrong. It is for short time limits that
// a busy machine misses now and then, though nothing is wrong with what is tested: that would fail every time.
func Once(t *testing.T, attempt func() error) {
	t.Helper()
	var wrong error
	for range 20 {
		if wrong = attempt(); wrong == nil {
			return
		}
	}
	t.Errorf("in each attempt: %v", wrong)
}

// Together has the tests of a package that mostly wait run beside each other, however few processors there are. It is
// for TestMain; the flag -parallel goes before it.
func Together(tests int) {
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
