// Package wait polls conditions that announce no change, such as a file, an HTTP response or the state of another
// process. Where there is an event to wait for, a test waits for that instead.
package wait

import (
	"context"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// The pause between two calls of a condition doubles from minPause to maxPause. Most conditions hold after a few
// milliseconds, and the others must not take the CPU from the processes that they wait for.
const minPause, maxPause = time.Millisecond, 50 * time.Millisecond

// Until calls reached until it returns true, and fails the test after long.Timeout. goal describes the condition.
func Until(t testing.TB, goal string, reached func() bool) {
	t.Helper()
	if !Within(long.Timeout(), reached) {
		t.Fatalf("%s: timed out after %v", goal, long.Timeout())
	}
}

// UntilState is Until for a condition that also describes the current state. A failure shows the last description.
func UntilState(t testing.TB, goal string, reached func() (ok bool, state string)) {
	t.Helper()
	var state string
	if !Within(long.Timeout(), func() (ok bool) { ok, state = reached(); return ok }) {
		t.Fatalf("%s: timed out after %v; now: %s", goal, long.Timeout(), state)
	}
}

// Within is Poll for at most limit.
func Within(limit time.Duration, reached func() bool) bool {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	return Poll(ctx, reached)
}

// Poll calls reached until it returns true or ctx ends, and returns its last result. It calls reached at least once.
func Poll(ctx context.Context, reached func() bool) bool {
	for pause := minPause; !reached(); pause = min(2*pause, maxPause) {
		if times.Sleep(ctx, pause) != nil || ctx.Err() != nil {
			return false
		}
	}
	return true
}
