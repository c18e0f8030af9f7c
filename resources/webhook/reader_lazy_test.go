package webhook

import (
	"fmt"
	"math"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/internal/eventlog"
)

func TestLazyCursorsAreWrittenRarelyButWithinTheSlack(t *testing.T) {
	const none, seconds = math.MaxInt64, 100
	e := orderEvent()
	for name, test := range map[string]struct {
		slack                   eventlog.Slack
		runs, maxLag, maxWrites int
	}{
		"alone":   {eventlog.Slack{Age: none, Backlog: none, Events: none, Bytes: none}, 1, 1, seconds},
		"crowd":   {eventlog.Slack{Age: none, Backlog: none, Events: none, Bytes: none}, 500, seconds, seconds / crowdSize},
		"age":     {eventlog.Slack{Age: 40 * time.Second, Backlog: none, Events: none, Bytes: none}, 500, 40, 2000},
		"backlog": {eventlog.Slack{Age: none, Backlog: 40, Events: none, Bytes: none}, 500, 40, 2000},
		"events":  {eventlog.Slack{Age: none, Backlog: none, Events: 40, Bytes: none}, 500, 40, 2000},
		"bytes":   {eventlog.Slack{Age: none, Backlog: none, Events: none, Bytes: 40 * measureEvent(&e)}, 500, 40, 2000},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, lags := newLazyCursors(func() eventlog.Slack { return test.slack }), map[dueSignal]int{}
			for range test.runs {
				lags[make(dueSignal, 1)] = 0
			}
			var writes, maxLag, burst int
			for range seconds {
				for run := range lags {
					c.addSkip(run, &e)
					lags[run]++
					maxLag = max(maxLag, lags[run])
				}
				time.Sleep(reviewInterval)
				synctest.Wait()
				before := writes
				for run := range lags {
					if len(run) > 0 {
						<-run
						c.takeLag(run)
						lags[run], writes = 0, writes+1
					}
				}
				burst = max(burst, writes-before)
			}
			if writes == 0 || writes > test.maxWrites || maxLag > test.maxLag || burst > 100 {
				t.Errorf("%s: %d writes, up to %d at once, and a lag of %d; want at most %d, 100 and %d", name, writes, burst, maxLag, test.maxWrites, test.maxLag)
			}
		})
	}
}

func TestFiltersShareTheParsedDataWithinABound(t *testing.T) {
	var c parseCache
	e, parse := orderEvent(), c.newParser("data.amount == 1")
	if a, b := parse(&e), c.newParser("data.amount == 2")(&e); reflect.ValueOf(a).Pointer() != reflect.ValueOf(b).Pointer() {
		t.Error("two filters have parsed the event; want one")
	}
	for _, filter := range []string{"data.customer == 'x'", "len(data) > 1"} {
		if got := c.newParser(filter)(&e).(map[string]any)["customer"]; got != "ada" {
			t.Errorf("%s sees the customer %v; want ada", filter, got)
		}
	}
	for i := range 1000 { // at one position, as in different streams
		want := fmt.Sprintf("%010000d", i)
		e.Data = []byte(`{"amount":"` + want + `"}`)
		if parse(&e).(map[string]any)["amount"] != want {
			t.Fatalf("event %d has the data of another; want its own", i)
		}
	}
	if n := len(c.newer) + len(c.older); n*10_000 > 2*generationBytes {
		t.Errorf("the cache has %d values of 10 kB; want at most %d bytes", n, 2*generationBytes)
	}
}

// A filter that reads the clock might select a skipped event after a crash, so its cursor must not be lazy.
func TestOnlyFiltersWithoutTheClockHaveLazyCursors(t *testing.T) {
	for filter, want := range map[string]bool{
		"data.state == 'unknown'":        true,
		"data.now > 0":                   true,
		"now() - time < duration('1m')":  false,
		"now () - time < duration('1m')": false,
	} {
		if got := specWith(t, fmt.Sprintf(`, "filter": %q`, filter)).hasLazyCursor(); got != want {
			t.Errorf("%s: the cursor is lazy: %t, want %t", filter, got, want)
		}
	}
}
