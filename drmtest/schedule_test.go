package drmtest_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/drmtest"
)

// cronProcess is a node that has the schedule x.
type cronProcess struct {
	*drmtest.Node
	cancel context.CancelFunc
	ended  chan struct{}
}

func startCron(t *testing.T, c *drmtest.Cluster, o drm.Options, expression string, f func(context.Context, time.Time) error) *cronProcess {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	p := &cronProcess{c.StartWith(o, nil), cancel, make(chan struct{})}
	go func() {
		defer close(p.ended)
		_ = p.Cron(ctx, "x", expression, f) // it fails when the node is killed
	}()
	time.Sleep(time.Second)
	return p
}

// shutDown ends the process as a deploy does.
func (p *cronProcess) shutDown() {
	p.cancel()
	<-p.ended
	p.Drain()
}

// work is a job that takes d, unless it is cancelled.
func work(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err()
}

func workFor(d time.Duration) func(context.Context, time.Time) error {
	return func(ctx context.Context, _ time.Time) error { return work(ctx, d) }
}

// expectSchedule compares a summary of the only schedule with want: its phase, problems, nodes and history.
func expectSchedule(t *testing.T, n *drmtest.Node, want string) drm.Schedule {
	t.Helper()
	all, err := n.Schedules(t.Context())
	if len(all) != 1 {
		t.Fatalf("the schedules are %+v, want one; error: %v", all, err)
	}
	s := all[0]
	got := fmt.Sprint(s.Phase, " ", s.Problems, " ", s.Nodes)
	for _, run := range s.Runs {
		got += fmt.Sprintf(", %s %s", run.Due.Format("15:04"), run.Result)
	}
	if got != want {
		t.Errorf("at %s the schedule is\n%s; want\n%s", time.Now().UTC().Format(time.TimeOnly), got, want)
	}
	return s
}

func TestDeployDuringARun(t *testing.T) {
	for name, c := range map[string]struct {
		finish    time.Duration
		cut       bool
		took      time.Duration
		want, log string
	}{
		"cancelled":        {0, false, time.Minute, "troubled [failed no_process] [], 01:00 interrupted", "stopped by the shutdown"},
		"finished":         {time.Hour, false, 10 * time.Minute, "troubled [no_process] [], 01:00 succeeded", "once the scheduled run has ended"},
		"beyond the limit": {5 * time.Minute, false, 6 * time.Minute, "troubled [failed no_process] [], 01:00 interrupted", "stopped by the shutdown"},
		"lock lost":        {time.Hour, true, time.Minute, "troubled [failed no_process] [], 01:00 interrupted", "loss of its lock"},
	} {
		t.Run(name, func(t *testing.T) {
			drmtest.Run(t, func(t *testing.T, cluster *drmtest.Cluster) {
				var log strings.Builder
				o := drm.Options{FinishTimeout: c.finish, Log: slog.New(slog.NewTextHandler(&log, nil))}
				p := startCron(t, cluster, o, "@hourly", workFor(10*time.Minute))
				time.Sleep(61 * time.Minute)
				if c.cut {
					p.Cut()
				}
				p.shutDown()
				if took := time.Since(time.Now().Truncate(time.Hour)).Truncate(time.Minute); took != c.took {
					t.Errorf("Cron returned %v after the start of the run, want %v", took, c.took)
				}
				time.Sleep(time.Minute)
				expectSchedule(t, cluster.Start("operator", nil), c.want)
				if !strings.Contains(log.String(), c.log) {
					t.Errorf("the log lacks %q:\n%s", c.log, &log)
				}
			})
		})
	}
}

// A process that is finishing its last run waits for etcd while it has the lock. If that is too short, it logs the
// result.
func TestDeployDuringAnOutage(t *testing.T) {
	for outage, want := range map[time.Duration]string{time.Minute: "[no_process] [], 01:00 succeeded", time.Hour: "[failed overdue no_process] [], 01:00 interrupted"} {
		drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
			var log strings.Builder
			o := drm.Options{FinishTimeout: time.Hour, TTL: 10 * time.Minute, Log: slog.New(slog.NewTextHandler(&log, nil))}
			p := startCron(t, c, o, "@hourly", workFor(10*time.Second))
			time.Sleep(time.Hour)
			p.cancel()
			time.Sleep(time.Second)
			c.StopStore()
			time.Sleep(outage)
			c.StartStore()
			p.shutDown()
			time.Sleep(11 * time.Minute)
			expectSchedule(t, c.Start("operator", nil), "troubled "+want)
			if logged := strings.Contains(log.String(), "result=succeeded"); logged != (outage == time.Hour) {
				t.Errorf("after an outage of %v, the log is:\n%s", outage, &log)
			}
		})
	}
}

func TestScheduleIsOperated(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		expect := func(what string, err error, want string) {
			t.Helper()
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s: got %v, want %s", what, err, want)
			}
			time.Sleep(time.Second)
		}
		ctx, operator := t.Context(), c.Start("operator", nil)
		if err := operator.PauseSchedule(ctx, "x"); !errors.Is(err, drm.ErrNotFound) {
			t.Errorf("pausing a schedule that doesn't exist: got %v, want ErrNotFound", err)
		}
		a := startCron(t, c, drm.Options{ID: "a"}, "@hourly", workFor(time.Minute))
		b := startCron(t, c, drm.Options{ID: "b"}, "@hourly", workFor(time.Minute))
		if s := expectSchedule(t, operator, "scheduled [] [a b]"); s.Next.Format("15:04") != "01:00" {
			t.Errorf("the next time is %v, want 01:00", s.Next)
		}
		expect("trigger", operator.TriggerSchedule(ctx, "x"), "<nil>")
		expect("trigger during a run", operator.TriggerSchedule(ctx, "x"), "already running")
		expect("pause", operator.PauseSchedule(ctx, "x"), "<nil>")
		time.Sleep(150 * time.Minute)
		expect("trigger during a pause", operator.TriggerSchedule(ctx, "x"), "<nil>")
		time.Sleep(time.Hour)
		expectSchedule(t, operator, "paused [] [a b], 02:30 succeeded, 02:00 paused, 00:00 succeeded")
		expect("resume", operator.ResumeSchedule(ctx, "x"), "<nil>")
		time.Sleep(time.Hour)
		s := expectSchedule(t, operator, "scheduled [] [a b], 04:00 succeeded, 03:00 paused, 02:30 succeeded, 02:00 paused, 00:00 succeeded")
		if run := s.Runs[2]; !run.Triggered || run.Duration.Round(time.Second) != time.Minute || run.ExitCode != nil || s.Runs[3].Times != 2 {
			t.Errorf("the runs are %+v; want the third triggered and a minute long, after two paused times", s.Runs)
		}
		expect("remove", operator.RemoveSchedule(ctx, "x"), "processes on a, b")
		a.shutDown()
		b.Kill()
		time.Sleep(10 * time.Second)
		expect("trigger without a process", operator.TriggerSchedule(ctx, "x"), "no process")
		expect("remove without a process", operator.RemoveSchedule(ctx, "x"), "<nil>")
		if all, err := operator.Schedules(ctx); len(all) > 0 || err != nil {
			t.Errorf("after the removal, the schedules are %+v; error: %v", all, err)
		}
	})
}

// An edit shows immediately, also during a run. While two expressions have processes, the times of both run.
func TestExpressionOfTheNewestProcessIsShown(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		expectExpression := func(s drm.Schedule, want string) {
			t.Helper()
			if s.Expression != want {
				t.Errorf("the expression is %q, want %q", s.Expression, want)
			}
		}
		a := startCron(t, c, drm.Options{ID: "a"}, "20 * * * *", workFor(10*time.Minute))
		time.Sleep(25 * time.Minute)
		b := startCron(t, c, drm.Options{ID: "b"}, "10 * * * *", workFor(time.Minute))
		expectExpression(expectSchedule(t, a.Node, "running [] [a b], 00:20 running"), "10 * * * *")
		time.Sleep(50 * time.Minute)
		if s := expectSchedule(t, a.Node, "scheduled [] [a b], 01:10 succeeded, 00:20 succeeded"); s.Next.Format("15:04") != "02:10" {
			t.Errorf("the next time is %v, want 02:10, by the expression that is shown", s.Next)
		}
		time.Sleep(20 * time.Minute)
		b.shutDown()
		time.Sleep(time.Hour)
		a.shutDown()
		const want = "troubled [no_process] [], 02:20 succeeded, 01:20 succeeded, 01:10 succeeded, 00:20 succeeded"
		expectExpression(expectSchedule(t, c.Start("operator", nil), want), "20 * * * *")
	})
}

// A process whose lease has expired in an outage is listed again within seconds, whatever its TTL is.
func TestProcessIsListedAfterAnOutage(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		operator := c.Start("operator", nil)
		a := startCron(t, c, drm.Options{ID: "a", TTL: 4 * time.Minute}, "@daily", workFor(0))
		a.Cut()
		time.Sleep(4*time.Minute + 30*time.Second)
		expectSchedule(t, operator, "troubled [no_process] []")
		a.Connect()
		time.Sleep(7 * time.Second)
		expectSchedule(t, operator, "scheduled [] [a]")
	})
}

func TestFrozenStandbyDoesNotDelayRuns(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		processes, begun := map[string]*cronProcess{}, make(chan string, 100)
		for id, other := range map[string]string{"a": "b", "b": "a"} {
			processes[id] = startCron(t, c, drm.Options{ID: id, TTL: 10 * time.Minute}, "* * * * *", func(ctx context.Context, due time.Time) error {
				if late := time.Since(due); late > 2*time.Second {
					t.Errorf("the run of %v began %v late", due, late)
				}
				begun <- other
				return work(ctx, 30*time.Second)
			})
		}
		// Another holder delays the first run, so that both processes queue for the lock.
		if err := c.Start("operator", nil).Lock(t.Context(), "x", func(ctx context.Context, _ int64) error {
			return work(ctx, time.Until(time.Now().Truncate(time.Minute).Add(time.Minute+time.Second)))
		}); err != nil {
			t.Fatal(err)
		}
		standby := processes[<-begun]
		time.Sleep(time.Second)
		standby.Pause(5*time.Minute + 10*time.Second)
		if len(begun) != 5 {
			t.Errorf("%d runs began while the standby was frozen, want 5", len(begun))
		}
	})
}

// A process with handlers calls Cron in a goroutine, and exits once Run has returned.
func TestRunWaitsForTheRunsOfCron(t *testing.T) {
	for name, c := range map[string]struct {
		finish, deployAt time.Duration
		cronGoesOn       bool          // Cron has another context than Run
		took             time.Duration // the deploy
		want             string
	}{
		"finished":         {time.Hour, 61 * time.Minute, false, 9 * time.Minute, "[no_process] [], 01:00 succeeded"},
		"another context":  {time.Hour, 61 * time.Minute, true, 9 * time.Minute, "[no_process] [], 01:00 succeeded"},
		"beyond the limit": {5 * time.Minute, 61 * time.Minute, true, 5 * time.Minute, "[failed no_process] [], 01:00 interrupted"},
		"without a limit":  {0, 61 * time.Minute, false, 0, "[failed no_process] [], 01:00 interrupted"},
		"between two runs": {time.Hour, 80 * time.Minute, true, 0, "[no_process] [], 01:00 succeeded"},
	} {
		t.Run(name, func(t *testing.T) {
			drmtest.Run(t, func(t *testing.T, cluster *drmtest.Cluster) {
				n := cluster.StartWith(drm.Options{FinishTimeout: c.finish, Log: slog.New(slog.DiscardHandler)}, func(n *drm.Node) {
					n.HandleFunc("tenant", func(ctx context.Context, _ *drm.Resource) error { return work(ctx, time.Hour) })
				})
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				go func() { _ = n.Cron(ctx, "x", "@hourly", workFor(10*time.Minute)) }() // it fails when the node is closed
				time.Sleep(c.deployAt)
				if !c.cronGoesOn {
					cancel()
				}
				began := time.Now()
				n.Drain()
				if took := time.Since(began).Round(time.Minute); took != c.took {
					t.Errorf("want a shutdown of %v, got %v", c.took, took)
				}
				time.Sleep(time.Minute)
				expectSchedule(t, cluster.Start("operator", nil), "troubled "+c.want)
			})
		})
	}
}
