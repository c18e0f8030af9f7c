package pipeline

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/pacing"
)

// Attempts that a stalled server has held up keep to connect_limit when it recovers. None has an error for waiting.
func TestConnectLimitHoldsAfterAStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rate, burst = 20, 5
		limiter, servers := pacing.NewConnectLimiter(func() int { return 1 }, metrics.Meter{}), &limit.Servers{}
		recoversAt, begins := time.Now().Add(20*time.Second), make(chan time.Time, 600)
		var all sync.WaitGroup
		for range cap(begins) {
			all.Go(func() {
				a := Attempt{
					Timeout: time.Minute, Limit: pacing.ConnectLimit{Rate: specs.Rate{N: rate, Per: time.Second}, Burst: burst},
					Show: func(state string, reason error) {
						if reason != nil {
							t.Errorf("want %s without an error, got %v", state, reason)
						}
					},
				}
				turn, release, err := a.Await(t.Context(), limiter, servers)
				if err != nil {
					t.Error(err)
					return
				}
				defer release()
				begins <- time.Now()
				time.Sleep(time.Until(recoversAt))
				turn.End(true)
			})
		}
		all.Wait()
		perSecond := make([]int, 120)
		for len(begins) > 0 {
			perSecond[((<-begins).Sub(recoversAt)+20*time.Second)/time.Second]++
		}
		if most := slices.Max(perSecond); most > 2*(rate+burst) {
			t.Errorf("want at most %d attempts in a second, got %d", 2*(rate+burst), most)
		}
	})
}

// Writes fall on a few instants, and never later than their interval allows.
func TestAlignWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		instants := map[time.Time]bool{}
		for range 1000 {
			time.Sleep(time.Millisecond)
			delay := AlignWrite(time.Second)
			if instants[time.Now().Add(delay)] = true; delay > time.Second || delay <= 750*time.Millisecond {
				t.Fatalf("want a delay above 750ms and up to 1s, got %s", delay)
			}
		}
		if len(instants) > 5 {
			t.Errorf("want the changes of a second written at 5 instants at most, got %d", len(instants))
		}
	})
}

// A resource whose retry is skipped still shows why its own attempt has failed.
func TestSkippedRetryKeepsItsError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newQuotaServer()
		var all sync.WaitGroup
		var skipped atomic.Int64
		for range 200 {
			all.Go(func() {
				c := &Connector{Env: s.env, Servers: &s.env.PollServers, Reporter: s}
				for range 2 {
					if _, f := c.Admit(t.Context(), Attempt{Timeout: time.Second, Continuous: true}); f == nil {
						time.Sleep(time.Second)
						c.EndTurn(NewFailure(RetryBackoff, "no greeting"))
					} else if strings.HasPrefix(f.Error(), "no greeting; the retry was not attempted") {
						skipped.Add(1)
					}
				}
			})
		}
		if all.Wait(); skipped.Load() < 100 {
			t.Errorf("want most of 200 retries skipped with their own error, got %d", skipped.Load())
		}
	})
}

// An overloaded node holds back the first attempts of runs, also those that were already past their login. They keep no
// turn meanwhile, so a run that reconnects doesn't wait.
func TestOverloadHoldsBackOnlyFirstAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, began := newQuotaServer(), time.Now()
		ctx := limit.NewCPU(func() uint64 { return uint64(time.Since(began)) }).Bind(t.Context())
		var attempts atomic.Int64
		connect := func(c *Connector) {
			logIn := func(context.Context) error { time.Sleep(time.Until(began.Add(time.Second))); return nil }
			if _, f := c.Admit(ctx, Attempt{Prepare: logIn}); f == nil {
				attempts.Add(1)
				c.EndTurn(nil)
			}
		}
		for range 100 {
			go connect(&Connector{Env: s.env, Servers: &s.env.PollServers, Reporter: s})
		}
		if time.Sleep(time.Second / 2); !limit.FindCPU(ctx).IsOverloaded() { // of simultaneous callers, only one takes the first reading
			t.Fatal("want an overload during the logins")
		}
		const later = 6500 * time.Millisecond
		time.Sleep(time.Until(began.Add(later)))
		if connect(&Connector{Env: s.env, Servers: &s.env.PollServers, Reporter: s, hasTried: true}); attempts.Load() != 6 || time.Since(began) != later {
			t.Errorf("want five first attempts and a reconnect after %v, got %d after %v", later, attempts.Load(), time.Since(began))
		}
	})
}
