package footprint

import (
	"fmt"
	"strings"
	"testing"
)

func TestStackCallDoesNotAllocate(t *testing.T) {
	var stackCall StackCall
	calls := 0
	stackCall.Set(func() { calls++ })
	if n := testing.AllocsPerRun(999, stackCall.Call); n > 0 || calls != 1000 {
		t.Errorf("%d calls of 1000 were made, with %v allocations for each", calls, n)
	}
}

// A panic in RunOnTemporaryStack reaches the caller with its stack trace, so that the caller can treat it as one
// resource's error.
func TestTemporaryStackPropagatesAPanic(t *testing.T) {
	defer func() {
		if p := fmt.Sprint(recover()); !strings.HasPrefix(p, "flaky\n") || !strings.Contains(p, "TestTemporaryStackPropagatesAPanic.func") {
			t.Errorf("got %s", p)
		}
	}()
	RunOnTemporaryStack(func() { panic("flaky") })
}
