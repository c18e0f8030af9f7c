package footprint

import "testing"

func TestStackCallDoesNotAllocate(t *testing.T) {
	var stackCall StackCall
	calls := 0
	stackCall.Set(func() { calls++ })
	if n := testing.AllocsPerRun(999, stackCall.Call); n > 0 || calls != 1000 {
		t.Errorf("%d calls of 1000 were made, with %v allocations for each", calls, n)
	}
}
