package footprint

import "testing"

func TestAsideCallDoesNotAllocate(t *testing.T) {
	var aside Aside
	calls := 0
	aside.Set(func() { calls++ })
	if n := testing.AllocsPerRun(999, aside.Call); n > 0 || calls != 1000 {
		t.Errorf("%d calls of 1000 were made, with %v allocations for each", calls, n)
	}
}
