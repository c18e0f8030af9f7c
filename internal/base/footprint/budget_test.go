package footprint

import "testing"

// A budget of 100, with as much in reserve, in a process with a ceiling of 440.
func TestBudgetBorrowsUnusedMemory(t *testing.T) {
	b := NewBudget(100)
	for _, step := range []struct {
		name                             string
		used, others, wantRoom, wantFree int64
	}{
		{"few connections", 0, 20, 320, 420},
		{"many connections", 0, 300, 100, 200},
		{"a large buffer", 250, 20, 70, 170},
		{"connections beside it", 250, 300, 0, 100},
		{"the buffer is delivered", 0, 300, 100, 200},
	} {
		b.RecordUse(b.Used(), step.used)
		b.lendUpTo(440-step.others, b.total())
		if !b.Covers(step.wantRoom) || b.Covers(step.wantRoom+1) || b.FindFree() != step.wantFree {
			t.Errorf("%s: want room for %d and %d free, got a size of %d and %d free", step.name, step.wantRoom, step.wantFree, b.Size(), b.FindFree())
		}
	}
}

func TestPartsLeaveRoomForConnectionsAndGarbage(t *testing.T) {
	sum := 3.0/bufferDivisor + 2.0/requestDivisor + 1.0/eventCacheDivisor + 1.0/parsingDivisor
	if sum*100 > ceilingPercent {
		t.Errorf("want the parts to take at most %d%%, got %.1f%%", ceilingPercent, sum*100)
	}
}
