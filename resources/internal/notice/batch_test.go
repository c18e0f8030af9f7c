package notice

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/times"
)

// Concurrent notices share few calls, one at a time. Each caller gets its own result, also if the caller that was
// sending its batch has stopped.
func TestConcurrentNoticesShareRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const count, refusedID = 3 * maxBatch, "n7"
		errRefused := errors.New("refused")
		var calls, inFlight atomic.Int64
		n := NewNotifier(nil, func(ctx context.Context, all []events.Event, _ bool) []events.Receipt {
			defer inFlight.Add(-1)
			if calls.Add(1); inFlight.Add(1) > 1 || !slices.IsSortedFunc(all, func(a, b events.Event) int { return strings.Compare(a.ID, b.ID) }) {
				t.Error("want one sorted batch at a time")
			}
			receipts := slices.Repeat([]events.Receipt{{Err: times.Sleep(ctx, time.Second)}}, len(all))
			if i := slices.IndexFunc(all, func(e events.Event) bool { return e.ID == refusedID }); i >= 0 && ctx.Err() == nil {
				receipts[i].Err = errRefused
			}
			return receipts
		}, nil)
		var callers sync.WaitGroup
		for i := range count {
			ctx, want := t.Context(), error(nil)
			id := fmt.Sprint("n", i)
			switch {
			case id == refusedID:
				want = errRefused
			case i == 1 || i == 1+maxBatch: // the senders of the second batch, in flight by then, and the third
				limited, cancel := context.WithTimeout(ctx, 1500*time.Millisecond)
				defer cancel()
				ctx, want = limited, context.DeadlineExceeded
			}
			callers.Go(func() {
				if err := n.PublishEvent(ctx, events.Event{Topic: "t", ID: id}); !errors.Is(err, want) {
					t.Errorf("%s: want %v, got %v", id, want, err)
				}
			})
			synctest.Wait()
		}
		callers.Wait()
		if got := calls.Load(); got > 8 {
			t.Errorf("want at most 8 calls for %d notices, got %d", count, got)
		}
	})
}
