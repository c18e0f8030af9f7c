package command

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyConsecutiveQuickExitsAreTrouble(t *testing.T) {
	// q is a quick exit, Q one after which the resource is troubled, and - a run of a second.
	const runs = "------q-qqqq-qqqqQQ-q"
	var quick quickExits
	for i, letter := range runs {
		run := runResult{duration: 999 * time.Millisecond}
		if letter == '-' {
			run.duration = time.Second
		}
		if err, want := quick.recordRun(run), letter == 'Q'; errors.Is(err, errQuickExits) != want {
			t.Errorf("after the runs %s: got %v, want troubled=%v", runs[:i+1], err, want)
		}
	}
}

func TestRestartDelay(t *testing.T) {
	for name, c := range map[string]struct {
		ran, want   time.Duration
		cursorBytes int
		leaves      bool
	}{
		"quick exit":              {want: time.Second},
		"long run, large cursor":  {ran: time.Minute, cursorBytes: maxCursorBytes, want: time.Second},
		"short run, large cursor": {ran: 2 * time.Second, cursorBytes: maxCursorBytes, want: 14 * time.Second},
		"the node leaves":         {leaves: true, want: time.Hour},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			leaving, run := make(chan struct{}), runResult{duration: c.ran, endedAt: time.Now()}
			time.Sleep(250 * time.Millisecond) // as in classifyExit
			if c.leaves {
				close(leaving)
			}
			err := (&Work{Leaving: leaving}).awaitRestart(ctx, run, make([]byte, c.cursorBytes))
			if got := time.Since(run.endedAt); got != c.want || (err != nil) != c.leaves {
				t.Errorf("%s: got %v after %v, want a wait of %v", name, err, got, c.want)
			}
		})
	}
}

func TestRunIsCutOff(t *testing.T) {
	const grace = 30 * time.Second
	for name, c := range map[string]struct {
		run  runResult
		want bool
	}{
		"no leftovers":           {runResult{}, false},
		"background work":        {runResult{duration: time.Hour, leftovers: LeftoverError{{}}}, true},
		"a daemon as a helper":   {runResult{duration: grace + time.Second, leftovers: LeftoverError{{Daemon: true}}}, false},
		"a daemon as the worker": {runResult{duration: grace, leftovers: LeftoverError{{Daemon: true}}}, true},
	} {
		if got := c.run.wasCutOff(grace); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
