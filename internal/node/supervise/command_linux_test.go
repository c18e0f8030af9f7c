package supervise

import (
	"context"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// A command whose lock or claim is lost gets SIGKILL after half of the stop budget, however long its grace period is.
func TestLossCutsGraceToHalfASecond(t *testing.T) {
	for _, lostAfter := range []time.Duration{0, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			held, lose := context.WithCancel(t.Context())
			reaper := &Reaper{}
			cmd := &Command{commands: &Commands{grace: time.Hour, reaper: reaper}, held: held, done: make(chan struct{})}
			defer close(cmd.done)
			go cmd.stop()
			expectAfter := func(d time.Duration, want syscall.Signal) {
				t.Helper()
				time.Sleep(d)
				synctest.Wait()
				reaper.mu.Lock()
				defer reaper.mu.Unlock()
				if cmd.stopSignal != want {
					t.Errorf("lost %v into the stop: the signal is %q, want %q", lostAfter, cmd.stopSignal, want)
				}
			}
			expectAfter(lostAfter, syscall.SIGTERM)
			lose()
			expectAfter(499*time.Millisecond, syscall.SIGTERM)
			expectAfter(time.Millisecond, syscall.SIGKILL)
		})
	}
}
