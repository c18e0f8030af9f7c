package polling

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

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

// runPolls runs a loop until n polls have succeeded. It returns their start times, relative to the start of the run,
// and the number of failed polls.
func runPolls(t *testing.T, fields string, n int, poll func() error) (began []time.Duration, failed int) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	start := time.Now()
	err := newLoop(ctx, kindenv.New(kindenv.Offline()), decodeSpec(t, "https://api.example.com:443/", fields), claim("a")).Run(func(at time.Time) (Outcome, error) {
		if err := poll(); err != nil {
			failed++
			return Outcome{}, pipeline.NewFailure(pipeline.RetryBackoff, "%w", err)
		}
		if began = append(began, at.Sub(start)); len(began) == n {
			cancel()
		}
		return Outcome{}, nil
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("the loop ended with %v", err)
	}
	return began, failed
}

// A server that fails for an hour is polled with growing delays. After it recovers, the schedule resumes without making
// up for missed polls.
func TestAnHourOfFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		well := time.Now().Add(time.Hour)
		began, failed := runPolls(t, `, "interval": "10s", "jitter": 0`, 20, func() error {
			if time.Now().Before(well) {
				return errors.New("503")
			}
			return nil
		})
		if failed < 8 || failed > 14 {
			t.Errorf("it was asked %d times in that hour", failed)
		}
		if began[0] > 75*time.Minute {
			t.Errorf("the first poll that went well came after %s", began[0])
		}
		for i := 2; i < len(began); i++ { // the first poll comes whenever the backoff ends
			if gap := began[i] - began[i-1]; gap != 10*time.Second {
				t.Errorf("poll %d came %s after the one before", i, gap)
			}
		}
	})
}

// A change of the interval from an hour to a second, and back, takes effect immediately.
func TestIntervalEdited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, interval := range []time.Duration{time.Hour, time.Second, time.Hour} {
			began, _ := runPolls(t, `, "jitter": 0, "interval": "`+interval.String()+`"`, 4, func() error { return nil })
			if began[0] > min(firstPollSpread, interval) || began[1]-began[0] > interval {
				t.Errorf("with an interval of %s it polls after %s", interval, began)
			}
			for i := 2; i < len(began); i++ {
				if gap := began[i] - began[i-1]; gap != interval {
					t.Errorf("with an interval of %s poll %d came %s after the one before", interval, i, gap)
				}
			}
		}
	})
}

// When a host cannot keep up, the state is behind, with advice, both if every poll is late and if one waits
// indefinitely. The state clears when polls are on time again, and one slow response does not set it.
func TestPollsThatFallBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		env := kindenv.New(kindenv.Offline())
		spec := decodeSpec(t, "https://api.example.com:443/", `, "interval": "2s", "jitter": 0, "host_limit": {"concurrency": 2}`)
		var takes atomic.Int64 // the duration of a response
		var running sync.WaitGroup
		hold := func(ctx context.Context, c cluster.Claim) {
			l := newLoop(ctx, env, spec, c)
			running.Go(func() {
				_ = l.Run(func(time.Time) (Outcome, error) {
					x := &exchange{Loop: l}
					err := x.acquireHost(ctx)
					if err == nil {
						defer x.releaseHost()
						err = fence.Wait(ctx, time.Duration(takes.Load()))
					}
					return Outcome{}, err
				})
			})
		}
		ctx, cancel := context.WithCancel(t.Context())
		reported := make(chan cluster.Condition, 99)
		c := claim("a")
		c.Report = func(c cluster.Condition) { reported <- c }
		gone := func() {} // stops the competing loops of the previous step
		for i, step := range []struct {
			others   int
			takes    time.Duration
			lasts    time.Duration
			wantText string // the last report; empty if there is no new one
		}{
			{0, time.Second, time.Minute, "ready <nil>"},
			{0, 3 * time.Second, 2 * time.Second, ""},
			{0, time.Second, time.Minute, ""},
			{20, time.Second, time.Minute, "behind polls are made less often than every 2s, since they are queued for the host api.example.com:443; raise host_limit (concurrency is 2)"},
			{0, time.Second, time.Minute, "ready <nil>"},
			{5, time.Hour, time.Minute, "behind polls are made less often than every 2s, since they are queued"},
			{0, 3 * time.Second, time.Minute, "behind polls are made less often than every 2s, since each poll and its processing take longer"},
		} {
			takes.Store(int64(step.takes))
			gone() // only now, so that a poll admitted by this takes this step's duration
			others, end := context.WithCancel(ctx)
			gone = end
			for i := range step.others {
				hold(others, claim(fmt.Sprint(i)))
			}
			if i == 0 {
				hold(ctx, c)
			}
			time.Sleep(step.lasts)
			last := ""
			for len(reported) > 0 {
				c := <-reported
				last = fmt.Sprint(c.State, " ", c.Err)
			}
			if !strings.HasPrefix(last, step.wantText) || step.wantText == "" && last != "" {
				t.Errorf("step %d: %s", i, last)
			}
		}
		cancel()
		running.Wait()
	})
}

// The wait for a paused host is no reason to raise host_limit or interval. A poll that is slow besides still says so.
func TestPausedHostIsNotBlamedOnThePoll(t *testing.T) {
	const host = "api.example.com:443"
	for takes, want := range map[time.Duration]string{1500 * time.Millisecond: control.StateReady, 2500 * time.Millisecond: control.StateBehind} {
		synctest.Test(t, func(t *testing.T) {
			env := kindenv.New(kindenv.Offline())
			spec := decodeSpec(t, "https://"+host+"/", `, "interval": "2s"`)
			l := newLoop(t.Context(), env, spec, claim("a"))
			for i := range behindThreshold {
				for other := range 3 {
					env.ConnectLimiter.Cooldowns.Begin(host, fmt.Sprint(i, "-", other), time.Hour)
				}
				err := l.Poll(func(began time.Time) (Outcome, error) {
					release, f := l.connector.Admit(t.Context(), pipeline.Attempt{Server: host})
					if f != nil {
						return Outcome{}, f
					}
					defer release()
					if time.Since(began) == 0 {
						t.Error("want the poll to wait for the paused host, got no wait")
					}
					l.connector.RecordResponse(host, nil)
					l.connector.EndTurn(nil)
					time.Sleep(takes)
					return Outcome{}, nil
				})
				if err != nil {
					t.Fatal(err)
				}
			}
			if got := l.condition; got.State != want {
				t.Errorf("want polls of %s to be %s, got %s: %v", takes, want, got.State, got.Err)
			}
		})
	}
}

// Waiting for host_limit.rate is also reported.
func TestWaitsForTheRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		env := kindenv.New(kindenv.Offline())
		c := claim("a")
		var last cluster.Condition
		c.Report = func(c cluster.Condition) { last = c }
		l := newLoop(t.Context(), env, decodeSpec(t, "https://api.example.com:443/", `, "interval": "2s", "host_limit": {"rate": "1/m"}`), c)
		x := &exchange{Loop: l}
		err := x.acquireHost(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		x.releaseHost()
		if wantText := "raise host_limit (rate is 1 in 1m0s)"; last.Err == nil || !strings.Contains(last.Err.Error(), wantText) {
			t.Errorf("%v; want %s", last.Err, wantText)
		}
	})
}
