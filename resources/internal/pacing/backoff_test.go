package pacing

import (
	"testing"
	"time"
)

// The ceiling doubles up to the maximum, and resets only after an attempt that worked for StableAfter.
func TestBackoff(t *testing.T) {
	b := Backoff{Initial: time.Second, Max: 10 * time.Second, StableAfter: time.Minute}
	for i, want := range []time.Duration{1, 2, 4, 8, 10, 10, 10} {
		if got := b.Ceiling(); got != want*time.Second {
			t.Errorf("ceiling %d is %s, want %ds", i, got, want)
		}
		if d := b.Next(59 * time.Second); d < 0 || d > want*time.Second {
			t.Errorf("wait %d is %s", i, d)
		}
	}
	if d := b.Next(time.Minute); d > time.Second {
		t.Errorf("after a stable minute it waits %s", d)
	}
	if got := b.Ceiling(); got != 2*time.Second {
		t.Errorf("then the ceiling is %s", got)
	}
	huge := Backoff{Initial: 1 << 62, Max: 1<<63 - 1}
	for range 100 {
		if d := huge.Next(0); d < 0 {
			t.Fatalf("overflow: %s", d)
		}
	}
}

// A spec can set the multiplier and the jitter mode.
func TestBackoffFollowsTheSpec(t *testing.T) {
	b := Backoff{Initial: time.Second, Max: time.Minute, Multiplier: 3, Jitter: JitterNone}
	for i, want := range []time.Duration{1, 3, 9, 27, 60} {
		if d := b.Next(0); d != want*time.Second {
			t.Errorf("wait %d is %s, want %ds", i, d, want)
		}
	}
	for range 1000 {
		b := Backoff{Initial: time.Second, Max: time.Minute, Multiplier: 1, Jitter: JitterEqual, Failures: 5}
		if d := b.Next(0); d < 500*time.Millisecond || d > time.Second {
			t.Fatalf("equal jitter of 1s gave %s", d)
		}
	}
}

// The jitter is drawn from the whole range.
func TestFullJitter(t *testing.T) {
	var low, high int
	for range 1000 {
		switch d := Jitter(0, time.Second); {
		case d < 100*time.Millisecond:
			low++
		case d > 900*time.Millisecond:
			high++
		}
	}
	if low < 50 || high < 50 {
		t.Errorf("%d and %d of 1000 in the outer tenths", low, high)
	}
}

// The delay after rejected credentials grows independently of other failures, and resets after a stable connection.
func TestPausesAfterRefusedCredentials(t *testing.T) {
	t.Parallel()
	r := DefaultReconnect(time.Second, time.Minute)
	delays := r.Delays(20)
	for range 2 {
		for i, most := range []time.Duration{10, 20, 40, 80, 160, 300, 300} {
			most *= time.Second
			delays.Next(0)
			if got := delays.Unauthorized(); got < most/2 || got > most {
				t.Errorf("pause %d is %s, want up to %s", i, got, most)
			}
		}
		delays.Next(time.Minute) // a stable connection was lost for another reason
	}
}
