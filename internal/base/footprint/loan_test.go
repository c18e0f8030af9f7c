package footprint

import (
	"runtime"
	"testing"

	"github.com/drm-cluster/drm/test/wait"
)

// A budget of 100 in a process with a ceiling of 340.
func TestBudgetBorrowsUnusedMemory(t *testing.T) {
	b := NewBudget(100)
	for _, step := range []struct {
		name                             string
		used, others, wantRoom, wantFree int64
	}{
		{"few connections", 0, 20, 270, 320},
		{"many connections", 0, 200, 100, 200},
		{"a large buffer", 250, 20, 20, 70},
		{"connections beside it", 250, 200, 0, 50},
		{"the buffer is delivered", 0, 200, 100, 200},
	} {
		b.RecordUse(b.Used(), step.used)
		b.updateLoan(340, step.used+step.others)
		if !b.Covers(step.wantRoom) || b.Covers(step.wantRoom+1) || b.FindFree() != step.wantFree {
			t.Errorf("%s: want room for %d and %d free, got a loan of %d and %d free", step.name, step.wantRoom, step.wantFree, b.loan.Load(), b.FindFree())
		}
	}
}

func TestEachCollectionUpdatesTheLoan(t *testing.T) {
	b := FindProcessBudget()
	for range 2 {
		b.loan.Store(0)
		wait.Until(t, "the budget has a loan", func() bool { runtime.GC(); return b.loan.Load() > 0 })
	}
}
