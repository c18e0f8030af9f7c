// Package times has small helpers for times, durations and waiting that the standard library lacks.
package times

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Sleep sleeps for d and returns nil, or returns the cause of ctx if ctx ends first. If d is not positive, it only
// checks ctx.
func Sleep(ctx context.Context, d time.Duration) error {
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

// Parse parses an RFC 3339 time, or a duration such as 5m or 2d, which means that long ago.
func Parse(text string) (time.Time, bool) {
	if ago, err := ParseDuration(text); err == nil {
		return time.Now().Add(-ago), true
	}
	t, err := time.Parse(time.RFC3339, text)
	return t, err == nil
}

// ParseDuration is time.ParseDuration for a text that may begin with days of 24 hours, as in 1d12h.
func ParseDuration(text string) (time.Duration, error) {
	if count, rest, found := strings.Cut(text, "d"); found {
		if days, err := strconv.ParseUint(count, 10, 32); err == nil {
			text = fmt.Sprintf("%dh%s", 24*days, rest)
		}
	}
	return time.ParseDuration(text)
}

// CallAfter calls f on another goroutine after d, unless stop is called first. stop waits for a call that has begun, so
// f may use the state of a caller that only waits meanwhile. stop must be called once.
func CallAfter(d time.Duration, f func()) (stop func()) {
	done := make(chan struct{})
	timer := time.AfterFunc(d, func() {
		defer close(done)
		f()
	})
	return func() {
		if !timer.Stop() {
			<-done
		}
	}
}
