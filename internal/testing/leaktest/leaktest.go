// Package leaktest checks that tests leak no goroutines.
package leaktest

import (
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// exitTimeout is how long goroutines may take to exit after the last test.
var exitTimeout = long.Timeout()

// Run runs a package's tests and returns the exit code. It fails if a goroutine remains that runs in, or was created
// by, a package below resources/.
func Run(m *testing.M) int {
	code := m.Run()
	if code != 0 {
		return code
	}
	var left string
	haveExited := func() bool {
		left = otherStacks()
		return !strings.Contains(left, "drm-cluster/drm/resources/")
	}
	if !wait.Within(exitTimeout, haveExited) {
		fmt.Fprintln(os.Stderr, "goroutines left:\n"+left)
		return 1
	}
	return 0
}

// otherStacks returns the stacks of all goroutines except the caller's, which runtime.Stack prints first.
func otherStacks() string {
	stacks := make([]byte, 1<<20)
	stacks = stacks[:runtime.Stack(stacks, true)]
	_, rest, _ := strings.Cut(string(stacks), "\n\n")
	return rest
}
