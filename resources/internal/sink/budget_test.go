package sink

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/metrics"
)

// testBudget has room for about 2,000 of the messages of pushMessages, and each buffer's spec for 1,000.
const testBudget = 2 << 20

// funcTarget is a target whose attempts have the results of a function.
type funcTarget func(context.Context) error

func (f funcTarget) send(ctx context.Context, _ []Message) error { return f(ctx) }
func (funcTarget) close()                                        {}

var brokenTargets = map[string]funcTarget{
	"fails":   func(context.Context) error { return errors.New("503") },
	"hangs":   func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() },
	"rejects": func(context.Context) error { return &refusalError{err: errors.New("400")} },
}

func acceptSlowly(context.Context) error {
	time.Sleep(10 * time.Millisecond)
	return nil
}

// openWithBudget opens a connected feed, which the end of the test closes.
func openWithBudget(t *testing.T, budget *footprint.Budget, onFull string, to funcTarget) *gatedStdout {
	return openAt(t, budget, "http://sink.example/", &BufferSpec{MaxMessages: 1000, MaxBytes: 4 << 20, OnFull: onFull}, to)
}

// openAt is openWithBudget for a sink that has the name of an HTTP sink at url.
func openAt(t *testing.T, budget *footprint.Budget, url string, spec *BufferSpec, to funcTarget) *gatedStdout {
	v, set := &gatedStdout{dropped: map[string]int{}}, NewSet(Options{})
	set.budget = budget
	sink := readSpec(t, `{"type": "http", "url": "`+url+`"}`)
	sink.target = readSpec(t, `{"type": "stdout", "batch": {"max": 1}}`).target
	v.buffer.Open(set, sink, spec, cluster.Claim{Held: t.Context()}, newIdleCache(), v)
	v.buffer.Sink.target = to
	v.buffer.Show(cluster.Condition{State: control.StateConnected})
	t.Cleanup(func() { v.buffer.Close(nil) })
	return v
}

// pushMessages pushes n messages that cost about a kilobyte each, and returns how many the buffer has dropped meanwhile.
func (v *gatedStdout) pushMessages(ctx context.Context, n int) (dropped int) {
	before := v.dropped[metrics.DropBufferFull]
	for range n {
		_ = v.buffer.Push(ctx, textItem(strings.Repeat("x", 616)))
	}
	return v.dropped[metrics.DropBufferFull] - before
}

// Feeds that flood a broken sink, one after another, leave room for a quiet feed and for one whose sink works.
func TestLargestBuffersAreFullFirst(t *testing.T) {
	for name, broken := range brokenTargets {
		synctest.Test(t, func(t *testing.T) {
			budget, ctx := footprint.NewBudget(testBudget), t.Context()
			t.Cleanup(func() {
				if budget.Used() != 0 {
					t.Errorf("the sink %s: want closed buffers to use nothing, got %d bytes", name, budget.Used())
				}
			})
			healthy := openWithBudget(t, budget, FullDropNewest, acceptSlowly)
			healthy.pushMessages(ctx, 1)
			for range 20 {
				flooding := openWithBudget(t, budget, FullDropNewest, broken)
				for range 200 {
					flooding.pushMessages(ctx, 5)
					time.Sleep(100 * time.Millisecond)
				}
			}
			if used := budget.Used(); used < testBudget || used > 2*testBudget {
				t.Errorf("the sink %s: want a use between the budget and twice that, got %d bytes", name, used)
			}
			if dropped := openWithBudget(t, budget, FullDropNewest, broken).pushMessages(ctx, 5); dropped > 0 {
				t.Errorf("the sink %s: want a quiet feed to drop nothing, got %d", name, dropped)
			}
			if dropped := healthy.pushMessages(ctx, 20); dropped > 0 {
				t.Errorf("the sink %s: want a healthy feed to drop nothing, got %d", name, dropped)
			}
		})
	}
}

// exhaustBudget returns a budget that 200 other buffers have filled, and the function that empties them.
func exhaustBudget() (_ *footprint.Budget, free func()) {
	const others, each = 200, testBudget/200 + 1
	budget := footprint.NewBudget(testBudget)
	for range others {
		budget.RecordUse(0, each)
	}
	return budget, func() {
		for range others {
			budget.RecordUse(each, 0)
		}
	}
}

// A working sink's buffer takes a burst that is far above the average. When the sink then fails, drop_oldest drops only
// one message for each new one.
func TestWorkingSinkDrawsOnTheReserve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		budget, _ := exhaustBudget()
		var isDown atomic.Bool
		v := openWithBudget(t, budget, FullDropOldest, func(ctx context.Context) error {
			if isDown.Load() {
				return errors.New("503")
			}
			return acceptSlowly(ctx)
		})
		v.pushMessages(t.Context(), 1)
		time.Sleep(time.Second)
		if dropped := v.pushMessages(t.Context(), 200); dropped > 0 {
			t.Errorf("want no drop while the sink works, got %d", dropped)
		}
		isDown.Store(true)
		time.Sleep(time.Second)
		if dropped := v.pushMessages(t.Context(), 3); dropped != 3 {
			t.Errorf("want 3 drops for 3 messages while the sink is down, got %d", dropped)
		}
	})
}

// A feed that the budget blocks says so, and reads on when other buffers have been delivered.
func TestBlockedPushGetsFreedMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		budget, free := exhaustBudget()
		v, began := openWithBudget(t, budget, FullBlock, brokenTargets["hangs"]), time.Now()
		expectError := func(want error) {
			v.mu.Lock()
			defer v.mu.Unlock()
			if !errors.Is(v.last.Err, want) {
				t.Errorf("want the error %q, got %q", want, v.last.Err)
			}
		}
		time.AfterFunc(time.Minute, func() { expectError(errOverBudget); free() })
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if v.pushMessages(ctx, 400); time.Since(began).Truncate(10*time.Second) != time.Minute {
			t.Errorf("want Push to wait for a minute, got %v", time.Since(began))
		}
		expectError(errLagging)
	})
}

// Rejected messages wait outside the buffer's limits, but within its share.
func TestRejectedMessagesCountAgainstTheBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		budget, _ := exhaustBudget()
		v, kept := openWithBudget(t, budget, FullDropNewest, brokenTargets["rejects"]), 0
		for range 300 {
			kept += 1 - v.pushMessages(t.Context(), 1)
			time.Sleep(time.Second)
		}
		if kept > 20 {
			t.Errorf("want at most 20 messages in a share of 10 kB, got %d", kept)
		}
	})
}
