package pipeline

import (
	"strings"
	"testing"
)

// The positions of one connection come before the bar, and the first of the next connection after it.
func TestOrder(t *testing.T) {
	for positions, want := range map[string]bool{
		"1 2 | 3": true, "1 2 | 4": false, "5 6 | 1": false, "10 20 | 35": true, "9 | 10": true, "7 | 7": false,
		"3 1 2 | 3": false, "3 1 2 3 4 5 6 7 8 9 | 10": true,
		"1700-12 | 1701-3": true, "1701-3 | 1700-12": false, "0.5 | 0.75": true, "evt-a | evt-b": true,
		"2026-01-01T10:00:00.25Z | 2026-01-01T10:00:00.5Z": true, "2026-01-01T10:00:00.5Z | 2026-01-01T10:00:00.25Z": false,
		"5f3a | c0de": false, "az by cx dw ev fu gt hs | ir": true, "az by cx dw ev fu gt hs ir | ba": false,
	} {
		before, next, _ := strings.Cut(positions, " | ")
		all := strings.Fields(before)
		var o Order
		for i := range all[1:] {
			o.Observe(all[i], all[i+1])
		}
		if got := o.ObserveResume(all[len(all)-1], next); got != want {
			t.Errorf("%s: continues is %t, want %t", positions, got, want)
		}
	}
}

// Two positions are ordered the same way from both sides, whatever a server sends.
func FuzzComparePositions(f *testing.F) {
	for _, seed := range [][2]string{{"1700-12", "1701-3"}, {"NaN", "1e3"}, {"2026-01-01T10:00:00.25Z", ""}, {"1700000005", "1700000000"}} {
		f.Add(seed[0], seed[1])
	}
	f.Fuzz(func(t *testing.T, a, b string) {
		if forward, backward := comparePositions(a, b), comparePositions(b, a); forward != -backward || IsRewind(a, b) && forward <= 0 {
			t.Errorf("%q and %q compare as %d and %d, want opposites", a, b, forward, backward)
		}
	})
}
