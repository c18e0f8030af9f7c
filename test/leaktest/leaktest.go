// Package leaktest checks that tests leak no goroutines.
package leaktest

import (
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/test/long"
)

// exitTimeout is how long goroutines may take to exit after the last test.
var exitTimeout = long.Timeout()

// Run runs a package's tests and returns the exit code. It fails if a goroutine remains that runs in, or was created
// by, one of the given packages, such as resources/post.
func Run(m *testing.M, packages ...string) int {
	code := m.Run()
	if code != 0 {
		return code
	}
	deadline := time.After(exitTimeout)
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for {
		left := otherStacks()
		if !slices.ContainsFunc(packages, func(name string) bool { return strings.Contains(left, "drm-cluster/drm/"+name+".") }) {
			return 0
		}
		select {
		case <-tick.C:
		case <-deadline:
			fmt.Fprintln(os.Stderr, "goroutines left:\n"+left)
			return 1
		}
	}
}

// otherStacks returns the stacks of all goroutines except the caller's, which runtime.Stack prints first.
func otherStacks() string {
	stacks := make([]byte, 1<<20)
	stacks = stacks[:runtime.Stack(stacks, true)]
	_, rest, _ := strings.Cut(string(stacks), "\n\n")
	return rest
}
