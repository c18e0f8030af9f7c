package lease

import (
	"context"
	"testing"
	"time"
)

func TestSleepUntilEndsWithTheClockOrItsContext(t *testing.T) {
	until := Boottime().Add(20 * time.Millisecond)
	if SleepUntil(t.Context(), until); Boottime() < until {
		t.Errorf("SleepUntil returned %v early", until.Sub(Boottime()))
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	SleepUntil(ctx, Boottime().Add(time.Hour))
}
