package footprint

import (
	"math"
	"runtime/debug"
	"testing"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

func TestLowestLimitCounts(t *testing.T) {
	none := func() (uint64, error) { return 0, memlimit.ErrNoLimit }
	if got := findLowestLimit(memlimit.Limit(math.MaxUint64), none, memlimit.Limit(512), memlimit.Limit(1024)); got != 512 {
		t.Errorf("want 512, got %d", got)
	}
}

// The budget follows the runtime's limit, but not beyond the machine's memory.
func TestBudgetFollowsTheLimit(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(100 << 20))
	if got := FindProcessBudget().Size(); got != 25<<20 {
		t.Errorf("want 25 MiB, got %d bytes", got)
	}
	debug.SetMemoryLimit(math.MaxInt64)
	machine, err := memlimit.FromSystem()
	if got := FindProcessBudget().Size(); err != nil || got > int64(machine)/4 {
		t.Errorf("want at most a quarter of %d bytes, got %d and %v", machine, got, err)
	}
}

func TestOperatorsLimitIsKept(t *testing.T) {
	for value, want := range map[string]int64{"off": math.MaxInt64, "": readSystemLimit()} {
		t.Setenv("GOMEMLIMIT", value)
		before := debug.SetMemoryLimit(math.MaxInt64)
		SetRuntimeLimit()
		if got := debug.SetMemoryLimit(before); got != want {
			t.Errorf("GOMEMLIMIT=%s: want %d, got %d", value, want, got)
		}
	}
}
