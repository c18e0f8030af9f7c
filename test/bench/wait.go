//go:build linux

package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"time"
)

// sleep waits, while nothing is to happen.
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

// waitFor asks again and again for what nothing tells of.
func waitFor(ctx context.Context, what string, reached func() (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	again := time.NewTicker(5 * time.Millisecond)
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

// tailContains tells whether a text is what a node has written last, of what follows an offset.
func tailContains(path string, from int64, text []byte) (bool, error) {
	f, err := os.Open(path)
	if err != nil {
		return false, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return false, err
	}
	const tail = 4 << 10 // nothing but a few lines of the log comes after the last message
	last := make([]byte, min(tail, info.Size()-from))
	if _, err := f.ReadAt(last, info.Size()-int64(len(last))); err != nil {
		return false, err
	}
	return bytes.Contains(last, text), nil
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
