package pacing

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/metrics"
)

// Requests that never end take what their own limit allows, and leave the rest of the highest to later ones.
func TestHostLimitIsShared(t *testing.T) {
	rate := specs.Rate{N: 5, Per: time.Minute}
	for name, test := range map[string]struct {
		first, later HostLimit
		areRetries   bool
		want         [2]int64
	}{
		"same concurrency":  {HostLimit{Concurrency: 2}, HostLimit{Concurrency: 2}, false, [2]int64{2, 0}},
		"retries":           {HostLimit{Concurrency: 2}, HostLimit{Concurrency: 2}, true, [2]int64{1, 1}},
		"other concurrency": {HostLimit{Concurrency: 2}, HostLimit{Concurrency: 7}, false, [2]int64{2, 5}},
		"other group":       {HostLimit{Concurrency: 2}, HostLimit{Group: "g", Concurrency: 2}, false, [2]int64{2, 2}},
		"rate on some":      {HostLimit{Concurrency: 2}, HostLimit{Rate: rate, Concurrency: 2}, false, [2]int64{2, 0}},
		"same rate":         {HostLimit{Rate: rate}, HostLimit{Rate: rate, Concurrency: 2}, false, [2]int64{4, 0}},
		"higher rate":       {HostLimit{Rate: rate}, HostLimit{Rate: specs.Rate{N: 5, Per: time.Second}}, false, [2]int64{4, 10}},
		"lower rate":        {HostLimit{Rate: rate}, HostLimit{Rate: specs.Rate{N: 4, Per: time.Minute}}, false, [2]int64{4, 0}},
		"other kind":        {HostLimit{Concurrency: 2}, HostLimit{IsWebhook: true, Concurrency: 2}, false, [2]int64{2, 2}},
		"named as the host": {HostLimit{Host: "h:443", Rate: rate}, HostLimit{Group: "h:443", Rate: rate}, false, [2]int64{4, 0}},
		"named by both":     {HostLimit{Group: "g", Rate: rate}, HostLimit{Group: "g", IsWebhook: true, Rate: rate}, false, [2]int64{4, 0}},
	} {
		synctest.Test(t, func(t *testing.T) {
			limiter := NewConnectLimiter(func() int { return 1 }, metrics.Meter{})
			var admitted [2]atomic.Int64
			for i, l := range []HostLimit{test.first, test.later} {
				defer l.Join(limiter)()
				for range 10 {
					go func() {
						if _, err := l.Await(t.Context(), limiter, &metrics.Meter{}, i == 0 && test.areRetries); err == nil {
							admitted[i].Add(1)
						}
					}()
				}
				synctest.Wait()
			}
			time.Sleep(time.Minute) // the rate begins after a random part of one request
			if got := [2]int64{admitted[0].Load(), admitted[1].Load()}; got != test.want {
				t.Errorf("%s: want %v requests, got %v", name, test.want, got)
			}
		})
	}
}

// startRequests starts n requests that end when ctx does, and returns the number that have been admitted so far.
func startRequests(ctx context.Context, t *testing.T, l HostLimit, limiter *ConnectLimiter, n int, areRetries bool) *atomic.Int64 {
	t.Cleanup(l.Join(limiter))
	var admitted atomic.Int64
	for range n {
		go func() {
			if release, err := l.Await(ctx, limiter, &metrics.Meter{}, areRetries); err == nil {
				admitted.Add(1)
				<-ctx.Done()
				release()
			}
		}()
	}
	synctest.Wait()
	return &admitted
}

func TestRateHoldsAfterAWaitForTheCeiling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		limiter := NewConnectLimiter(func() int { return 1 }, metrics.Meter{})
		hanging, end := context.WithCancel(t.Context())
		startRequests(hanging, t, HostLimit{Concurrency: 10}, limiter, 10, false)
		admitted := startRequests(t.Context(), t, HostLimit{Rate: specs.Rate{N: 1, Per: time.Second}, Concurrency: 10}, limiter, 10, false)
		time.Sleep(time.Minute)
		end()
		if synctest.Wait(); admitted.Load() < 1 || admitted.Load() > 2 {
			t.Errorf("want the waiting request and at most one more at once, got %d", admitted.Load())
		}
	})
}

func TestRetriesLeaveHalfOfTheCeiling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		limiter := NewConnectLimiter(func() int { return 1 }, metrics.Meter{})
		startRequests(t.Context(), t, HostLimit{Concurrency: 2}, limiter, 1, true)
		startRequests(t.Context(), t, HostLimit{Rate: specs.Rate{N: 5, Per: time.Second}, Concurrency: 2}, limiter, 1, true)
		time.Sleep(time.Second)
		if got := startRequests(t.Context(), t, HostLimit{Concurrency: 2}, limiter, 1, false).Load(); got != 1 {
			t.Errorf("want 1 healthy request beside the retries, got %d", got)
		}
	})
}
