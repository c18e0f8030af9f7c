package footprint

import (
	"runtime/debug"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestLargeMessagesTakeTurns(t *testing.T) {
	const second = time.Second
	defer func(before func() int) { processMessages.measureBudget = before }(processMessages.measureBudget)
	processMessages.measureBudget = func() int { return 16 << 20 }
	for name, c := range map[string]struct {
		sizes []int
		work  time.Duration
		want  []time.Duration
	}{
		"a small one overtakes": {[]int{1 << 20, 9 << 20, 1 << 20, 1 << 20, 1 << 20, LargeMessage}, second, []time.Duration{0, 0, second, second, 2 * second, 0}},
		"a slow expression":     {[]int{1 << 20, 1 << 20, 1 << 20}, time.Hour, []time.Duration{0, 0, maxPatience}},
	} {
		synctest.Test(t, func(t *testing.T) {
			var feeds sync.WaitGroup
			got, began := make([]time.Duration, len(c.sizes)), time.Now()
			for i, size := range c.sizes {
				feeds.Go(func() {
					defer AwaitParsing(t.Context(), size)()
					got[i] = time.Since(began)
					time.Sleep(c.work)
				})
				synctest.Wait()
			}
			if feeds.Wait(); !slices.Equal(got, c.want) {
				t.Errorf("%s: want turns after %v, got %v", name, c.want, got)
			}
		})
	}
}

// Slow expressions keep their turns for long. While memory is free, a healthy feed must not queue behind them.
func TestMessagesWaitOnlyWhileMemoryIsShort(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(200 * mib))
	buffers := ProcessBudget()
	for name, c := range map[string]struct {
		used int64
		want time.Duration
	}{"empty buffers": {0, 0}, "full buffers": {200 * mib, maxPatience}} {
		buffers.RecordUse(0, c.used)
		synctest.Test(t, func(t *testing.T) {
			for range 40 {
				go AwaitParsing(t.Context(), 10<<10)
			}
			synctest.Wait()
			began := time.Now()
			if AwaitParsing(t.Context(), 10<<10)(); time.Since(began) != c.want {
				t.Errorf("%s: want a turn after %s, got %s", name, c.want, time.Since(began))
			}
			time.Sleep(2 * maxPatience) // the other turns expire
		})
		buffers.RecordUse(c.used, 0)
	}
}
