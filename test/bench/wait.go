//go:build linux

package main

import (
	"context"
	"fmt"
	"time"
)

// sleep waits for d. It returns an error if ctx ends first.
func sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait: %w", context.Cause(ctx))
	}
}

// waitFor calls reached every 5 ms until it returns true or an error, for at most waitTimeout.
func waitFor(ctx context.Context, what string, reached func() (bool, error)) error {
	return waitAtInterval(ctx, 5*time.Millisecond, what, reached)
}

// waitAtInterval is waitFor with another interval between the calls.
func waitAtInterval(ctx context.Context, interval time.Duration, what string, reached func() (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	again := time.NewTicker(interval)
	defer again.Stop()
	for {
		if ok, err := reached(); ok || err != nil {
			return err
		}
		select {
		case <-again.C:
		case <-ctx.Done():
			return fmt.Errorf("wait for %s: %w", what, ctx.Err())
		}
	}
}

// pollUntil calls done every 2 ms until it returns true or an error.
func pollUntil(ctx context.Context, done func() (bool, error)) error {
	for {
		if ok, err := done(); ok || err != nil {
			return err
		}
		if err := sleep(ctx, 2*time.Millisecond); err != nil {
			return err
		}
	}
}
