package sink

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/metrics"
)

// largeSize is that of a message of which testBudget holds ten.
const largeSize = 90_000

var largeItem = textItem(strings.Repeat("x", largeSize))

// readLarge reads n large messages as a kind does, each in growing parts.
func (v *gatedStdout) readLarge(ctx context.Context, n int) {
	b := &v.buffer
	defer b.Hold(0)
	for range n {
		for _, size := range []int{largeSize / 9, largeSize / 3, largeSize} {
			if !b.TryRoom(size, largeSize) && b.AwaitRoom(ctx, size, largeSize) != nil {
				return
			}
			time.Sleep(time.Millisecond)
		}
		_ = b.Push(ctx, largeItem)
		if b.Hold(0); b.spec == nil && b.Flush() != nil {
			return
		}
	}
}

func (v *gatedStdout) expectState(t *testing.T, want string, text string) {
	t.Helper()
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.last.State != want || !strings.Contains(fmt.Sprint(v.last.Err), text) {
		t.Fatalf("want %s with %q, got %s with %q", want, text, v.last.State, v.last.Err)
	}
}

// Three hundred feeds are offered thirty times the budget during an outage. Those at another sink go on.
func TestOutageStaysWithinTheBudget(t *testing.T) {
	const feeds, each = 300, 2
	for name, c := range map[string]struct {
		spec             *BufferSpec
		blocked, healthy string
	}{
		"one sink":        {&BufferSpec{OnFull: FullBlock}, "http://a.example/down%.0s", "http://a.example/up"},
		"one server":      {&BufferSpec{OnFull: FullBlock}, "http://a.example/%s", "http://b.example/"},
		"a source waits":  {nil, "http://a.example/%s", "http://b.example/"},
		"a feed may drop": {&BufferSpec{OnFull: FullDropOldest}, "http://a.example/%s", "http://b.example/"},
	} {
		synctest.Test(t, func(t *testing.T) {
			budget := footprint.NewBudget(testBudget)
			var isRepaired atomic.Bool
			var readers sync.WaitGroup
			var all []*gatedStdout
			for i := range feeds {
				v := openAt(t, budget, fmt.Sprintf(c.blocked, fmt.Sprint(i)), c.spec, func(ctx context.Context) error {
					if !isRepaired.Load() {
						return errors.New("503")
					}
					return acceptSlowly(ctx)
				})
				all = append(all, v)
				readers.Go(func() { v.readLarge(t.Context(), each) })
			}
			time.Sleep(time.Minute)
			if used := budget.Used(); used > 3*testBudget {
				t.Errorf("%s: want at most the budget, its reserve and the overdraft, got %d bytes", name, used)
			}
			healthy, began := openAt(t, budget, c.healthy, nil, acceptSlowly), time.Now()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			if healthy.readLarge(ctx, 20); time.Since(began) > time.Second {
				t.Errorf("%s: want a feed at another sink not to wait, got %s for 20 messages", name, time.Since(began))
			}
			for _, v := range all {
				v.expectState(t, control.StateSinkBlocked, "")
			}
			isRepaired.Store(true)
			readers.Wait()
			time.Sleep(time.Minute)
			for _, v := range all {
				v.expectState(t, control.StateConnected, "")
				if dropped := v.dropped[metrics.DropBufferFull]; dropped > 0 && v.buffer.mayWait() {
					t.Fatalf("%s: want no drop, got %d", name, dropped)
				}
			}
			if budget.Used() != 0 {
				t.Errorf("%s: want nothing held in the end, got %d bytes", name, budget.Used())
			}
		})
	}
}

// A feed that waits with nothing queued says why, stays on its node because its socket has messages, and can be stopped.
func TestFeedThatWaitsBeforeItsFirstMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		budget, _ := exhaustBudget()
		ctx, stop := context.WithCancel(t.Context())
		var readers sync.WaitGroup
		var all []*gatedStdout
		for range 5 {
			v := openWithBudget(t, budget, FullBlock, brokenTargets["fails"])
			all = append(all, v)
			readers.Go(func() { v.readLarge(ctx, 2) })
			time.Sleep(time.Second)
		}
		all[0].expectState(t, control.StateSinkBlocked, "503; the feed reads no more")
		all[4].expectState(t, control.StateSinkBlocked, errNoRoom.Error())
		if synctest.Wait(); all[4].buffer.judgeMove() != stall.Stay {
			t.Error("want the feed to stay, got a move")
		}
		stop()
		if readers.Wait(); all[4].buffer.Len() != 0 {
			t.Errorf("want a stop to read nothing more, got %d messages", all[4].buffer.Len())
		}
	})
}

// Feeds whose sink works pass the overdraft on at once, and blame nobody while they wait for it.
func TestHealthyFeedsTakeTurnsAtTheOverdraft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		budget, _ := exhaustBudget()
		var readers sync.WaitGroup
		began := time.Now()
		for range 50 {
			v := openWithBudget(t, budget, FullBlock, acceptSlowly)
			readers.Go(func() {
				v.readLarge(t.Context(), 1)
				v.mu.Lock()
				defer v.mu.Unlock()
				if err := errors.Join(v.trouble...); err != nil {
					t.Errorf("want no error, got %q", err)
				}
			})
		}
		if readers.Wait(); time.Since(began) >= budgetCheckInterval {
			t.Errorf("want 50 messages within a second, got %s", time.Since(began))
		}
	})
}

// A feed that can't wait would lose a message that arrives before its sink has answered the last one.
func TestSecondMessageForAWorkingSinkIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		budget, _ := exhaustBudget()
		for name, c := range map[string]struct {
			to   funcTarget
			want int
		}{"works": {acceptSlowly, 2}, "fails": {brokenTargets["fails"], 1}} {
			v := openAt(t, budget, "http://"+name+".example/", &BufferSpec{OnFull: FullDropNewest}, c.to)
			for range 20 {
				_ = v.buffer.Push(t.Context(), largeItem)
				synctest.Wait()
			}
			if got := v.buffer.Len(); got != c.want {
				t.Errorf("the sink %s: want %d messages, got %d", name, c.want, got)
			}
		}
	})
}
