package drmtest_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/drmtest"
)

func TestCronContinuesThroughFaults(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		a, b := c.Start("a", nil), c.Start("b", nil)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		runs, ended := make(chan time.Time, 100), make(chan error, 2)
		job := func(ctx context.Context, due time.Time) error {
			runs <- due
			switch due.Minute() {
			case 1:
				return drm.ErrLocked
			case 2:
				panic("broken")
			case 3:
				time.Sleep(150 * time.Second)
			case 6:
				<-ctx.Done()
				time.Sleep(900 * time.Millisecond)
			}
			return nil
		}
		expectRuns := func(minutes ...int) {
			t.Helper()
			for _, want := range minutes {
				select {
				case due := <-runs:
					if due.Minute() != want || due.After(time.Now()) {
						t.Fatalf("ran %v at %v, want minute %d", due, time.Now(), want)
					}
				case <-time.After(5 * time.Minute):
					t.Fatalf("minute %d has not run", want)
				}
			}
		}
		for _, n := range []*drmtest.Node{a, b} {
			go func() { ended <- n.Cron(ctx, "x", "* * * * *", job) }()
		}
		expectRuns(1, 2, 3, 5, 6)
		a.Cut()
		b.Cut()
		time.Sleep(3 * time.Minute)
		a.Connect()
		b.Connect()
		expectRuns(9, 10)
		time.Sleep(time.Second)
		closed := time.Now()
		_ = a.Close()
		if err := <-ended; !errors.Is(err, drm.ErrClosed) || time.Since(closed) > time.Second {
			t.Errorf("Cron returned %v, %v after Close", err, time.Since(closed))
		}
		expectRuns(11)
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

// The epochs of a schedule's runs and of the lock with its name form one rising sequence.
func TestEachRunOfCronHasAnEpoch(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		var last int64
		expectHigher := func(epoch int64) {
			t.Helper()
			if epoch <= last {
				t.Errorf("got the epoch %d after %d", epoch, last)
			}
			last = epoch
		}
		epochs := make(chan int64, 10)
		for _, id := range []string{"a", "b"} {
			n := c.Start(id, nil)
			go func() {
				_ = n.Cron(t.Context(), "x", "* * * * *", func(ctx context.Context, _ time.Time) error {
					if other := n.LockEpoch(ctx, "y"); other != 0 {
						t.Errorf("got the epoch %d for a lock that is not held", other)
					}
					epochs <- n.LockEpoch(ctx, "x")
					return nil
				})
			}()
			expectHigher(<-epochs)
			expectHigher(<-epochs)
			if err := n.Lock(t.Context(), "x", func(_ context.Context, epoch int64) error { expectHigher(epoch); return nil }); err != nil {
				t.Fatal(err)
			}
			n.Kill()
		}
	})
}

func TestCronRefusesBadCalls(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		n := c.Start("a", nil)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		job := func(context.Context, time.Time) error { return nil }
		for name, err := range map[string]error{
			"name":     n.Cron(ctx, "a/b", "@daily", job),
			"schedule": n.Cron(ctx, "x", "0 0 31 4 *", job),
			"function": n.Cron(ctx, "x", "@daily", nil),
			"nesting":  n.Lock(ctx, "x", func(ctx context.Context, _ int64) error { return n.Cron(ctx, "x", "@daily", job) }),
		} {
			if err == nil {
				t.Errorf("a bad %s was accepted", name)
			}
		}
	})
}

func TestCronDoesNotRepeatAKilledRun(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		runs := make(chan time.Time, 10)
		for minute := 1; minute <= 3; minute++ {
			n := c.Start("a", nil)
			go func() {
				_ = n.Cron(t.Context(), "x", "* * * * *", func(ctx context.Context, due time.Time) error {
					runs <- due
					<-ctx.Done()
					return nil
				})
			}()
			if due := <-runs; due.Minute() != minute {
				t.Fatalf("ran %v, want minute %d", due, minute)
			}
			n.Kill()
		}
	})
}
