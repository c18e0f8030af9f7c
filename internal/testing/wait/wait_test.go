package wait

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/internal/testing/long"
)

// failureRecorder is a test whose Fatalf only records the message.
type failureRecorder struct {
	testing.TB
	message string
}

func (r *failureRecorder) Fatalf(format string, args ...any) {
	r.message = fmt.Sprintf(format, args...)
}

func TestUntil(t *testing.T) {
	for name, test := range map[string]struct {
		after time.Duration
		want  string
	}{
		"at once":  {0, ""},
		"in time":  {long.Timeout() - time.Second, ""},
		"too late": {long.Timeout() + time.Second, fmt.Sprint("goal: timed out after ", long.Timeout())},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, began := &failureRecorder{TB: t}, time.Now()
				Until(r, "goal", func() bool { return time.Since(began) >= test.after })
				if took := time.Since(began); r.message != test.want || took > test.after+maxPause {
					t.Errorf("got %q after %v, want %q after %v", r.message, took, test.want, test.after)
				}
			})
		})
	}
}

func TestUntilStateShowsTheLastState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, calls := &failureRecorder{TB: t}, 0
		UntilState(r, "goal", func() (bool, string) { calls++; return false, fmt.Sprint(calls) })
		if want := fmt.Sprintf("goal: timed out after %v; now: %d", long.Timeout(), calls); r.message != want {
			t.Errorf("got %q, want %q", r.message, want)
		}
	})
}
