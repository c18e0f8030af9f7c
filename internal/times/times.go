// Package times has what every package needs of points and spans of time, and the standard library lacks.
package times

import (
	"context"
	"time"
)

// Pause waits for d, or until ctx ends; then it returns the cause. Without a time to wait it looks at ctx alone.
func Pause(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return context.Cause(ctx)
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// IsClosed reports whether c is closed, without waiting. Nothing may be sent on c.
func IsClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// Later returns the later of two times.
func Later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// Earlier returns the earlier of two times.
func Earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

// Read reads a time as people write it: as it is in RFC 3339, or how long ago it was.
func Read(text string) (time.Time, bool) {
	if ago, err := time.ParseDuration(text); err == nil {
		return time.Now().Add(-ago), true
	}
	t, err := time.Parse(time.RFC3339, text)
	return t, err == nil
}
