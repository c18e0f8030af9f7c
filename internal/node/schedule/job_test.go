package schedule

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	_ "time/tzdata"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/control/cron"
	"github.com/drm-cluster/drm/lease"
)

// rig runs one process's jobs on a store in memory, with a clock that can be set. It starts at midnight. Package
// drmtest has the tests with several processes and real locks.
type rig struct {
	control.Backend // without watches, so the job notices changes only when it reads the record
	t               *testing.T
	memory          *clustertest.Memory
	skew            atomic.Int64
	maxDelay        time.Duration
	check           func() error
	refuses         string // the prefix of the paths that can't be written
	log             strings.Builder
	stop            context.CancelFunc
	loseLock        context.CancelFunc
	onRecord        func(commit func()) error // replaces the next write that begins a run
}

func playJob(t *testing.T, f func(*rig)) {
	synctest.Test(t, func(t *testing.T) { f(&rig{t: t, memory: clustertest.NewMemory(1)}) })
}

func (r *rig) List(_ context.Context, keys lease.Range, each func(cluster.Batch) error) error {
	return each(cluster.Batch{Records: r.memory.List(keys.Below)})
}

func (r *rig) FollowRange(context.Context, lease.Range, chan<- cluster.Batch) error {
	return cluster.ErrRefused
}

func (r *rig) Grant(ctx context.Context, id cluster.LeaseID, ttl time.Duration) (time.Duration, error) {
	return r.memory.Client("a").Grant(ctx, id, ttl)
}

func (r *rig) Commit(ctx context.Context, ops []cluster.Op) (answer cluster.Answer, err error) {
	commit := func() { answer, err = r.memory.Client("a").Commit(ctx, ops) }
	if r.refuses != "" && strings.HasPrefix(ops[0].Path, r.refuses) {
		return answer, cluster.ErrRefused
	}
	if hook := r.onRecord; hook != nil && strings.Contains(string(ops[0].Value), "running") {
		r.onRecord = nil
		injected := hook(commit)
		return answer, errors.Join(err, injected)
	}
	commit()
	return answer, err
}

const lockKey, recordKey = "turns/x/key", "schedules/x"

// expectRuns runs a job for d, and compares its due times with want.
func (r *rig) expectRuns(expression string, d time.Duration, want string) {
	r.t.Helper()
	var runs []string
	client := control.New(control.Config{Store: control.NewStore(r, r.memory.Now)})
	parsed, err := cron.Parse(expression)
	if err != nil {
		r.t.Fatal(err)
	}
	job := Job{
		Name: "x", Node: "a", Expression: parsed, Control: client, Log: slog.New(slog.NewTextHandler(&r.log, nil)),
		MaxDelay: r.maxDelay, Check: r.check, Group: NewGroup(r, 100*time.Hour),
		Now: func() time.Time { return time.Now().Add(time.Duration(r.skew.Load())) },
		Func: func(_ context.Context, due time.Time) (*int, error) {
			if _, held := r.memory.Get(lockKey); !held {
				r.t.Error("a run began without the lock")
			}
			runs = append(runs, due.Format("15:04"))
			return nil, nil
		},
		Lock: func(ctx context.Context, name string, f func(context.Context, int64) error) error {
			r.memory.Put(lockKey, "{}")
			defer r.memory.Delete(lockKey)
			held, lose := context.WithCancel(r.t.Context())
			ctx, cancel := context.WithCancel(ctx)
			r.loseLock = func() { lose(); cancel() }
			defer r.loseLock()
			ctx, unmark := client.MarkLocked(ctx, name, &control.HeldLock{Held: held})
			defer unmark()
			return f(ctx, r.memory.Rev())
		},
	}
	ctx, cancel := context.WithTimeout(r.t.Context(), d)
	defer cancel()
	r.stop = cancel
	if err := job.Run(ctx); err != nil || strings.Join(runs, " ") != want {
		r.t.Errorf("ran %v, want [%s]; error: %v", runs, want, err)
	}
}

func (r *rig) expectLoggedOnce(text string) {
	r.t.Helper()
	if n := strings.Count(r.log.String(), text); n != 1 {
		r.t.Errorf("%q was logged %d times:\n%s", text, n, &r.log)
	}
}

func TestRestarts(t *testing.T) {
	playJob(t, func(r *rig) {
		r.expectRuns("@hourly", 90*time.Minute, "01:00")
		r.expectRuns("@hourly", time.Second, "")
		r.expectLoggedOnce("a scheduled run succeeded")
		r.expectLoggedOnce("\n")
		time.Sleep(4 * time.Hour)
		r.expectRuns("@hourly", time.Second, "05:00")
		r.expectLoggedOnce("missed=3 ")
		r.expectRuns("0 * * * *", 2*time.Hour, "06:00 07:00")
		r.memory.Put(recordKey, "garbage")
		r.expectRuns("@hourly", time.Hour, "08:00")
		r.expectLoggedOnce("unreadable")
		r.memory.Put(recordKey, `{"due":"1600-01-01T00:00:00Z"}`)
		r.expectRuns("* * * * *", time.Second, "08:30")
		r.expectLoggedOnce("missed=100000+")
	})
}

// expectHistory compares the results in the record, newest first, with want.
func (r *rig) expectHistory(want string) {
	r.t.Helper()
	s, err := control.New(control.Config{Store: control.NewStore(r, r.memory.Now)}).Schedule(r.t.Context(), "x")
	var got []string
	for _, run := range s.Runs {
		got = append(got, fmt.Sprintf("%s %s×%d", run.Due.Format("15:04"), run.Result, max(run.Times, 1)))
	}
	if strings.Join(got, ", ") != want || err != nil {
		r.t.Errorf("the history is %q, want %q; error: %v", got, want, err)
	}
}

func TestNewExpressionCountsFromItsFirstStart(t *testing.T) {
	playJob(t, func(r *rig) {
		r.expectRuns("0 8 * * *", 12*time.Hour, "08:00")
		r.expectRuns("0 9 * * *", time.Hour, "")
		r.expectRuns("0 8 * * *", time.Hour, "")
		time.Sleep(22 * time.Hour)
		r.expectRuns("0 9 * * *", time.Hour, "")
		r.expectLoggedOnce("the expression has changed")
		time.Sleep(22 * time.Hour)
		r.expectRuns("0 9 * * *", time.Hour, "09:00")
		r.expectHistory("09:00 succeeded×1, 08:00 missed×1, 08:00 succeeded×1")
	})
}

// A role from before processes announced themselves covers only locks and records.
func TestScheduleRunsWithoutPresence(t *testing.T) {
	playJob(t, func(r *rig) {
		r.refuses = "schedules-processes/"
		r.expectRuns("@hourly", 90*time.Minute, "01:00")
		r.expectLoggedOnce("etcd refuses this process's key")
	})
}

// The script vanishes while the process waits for the lock at 02:00, and is back at 04:30.
func TestATimeStaysDueWhileTheJobCannotRun(t *testing.T) {
	playJob(t, func(r *rig) {
		began, missing := time.Now(), false
		r.check = func() error {
			_, locked := r.memory.Get(lockKey)
			if missing = (missing || locked && time.Since(began) >= 2*time.Hour) && time.Since(began) < 270*time.Minute; missing {
				return errors.New("no script")
			}
			return nil
		}
		r.expectRuns("@hourly", 280*time.Minute, "01:00 04:00")
		r.expectLoggedOnce("no script")
		r.expectHistory("04:00 succeeded×1, 03:00 missed×2, 01:00 succeeded×1")
		if record, _ := r.memory.Get(recordKey); !strings.Contains(string(record.Value), "no process could run it: no script") {
			r.t.Errorf("the record is %s, want the cause of the missed times", record.Value)
		}
	})
}

// No time is due, but a run has lost its lock, which the next holder records.
func TestCordonedProcessStaysOutOfTheQueue(t *testing.T) {
	playJob(t, func(r *rig) {
		r.memory.Put("cordons/a", "new disk")
		r.memory.Put(control.ProcessPath("x", 1), `{"node":"b","expression":"@hourly"}`)
		r.memory.Put(recordKey, `{"due":"2000-01-01T00:00:00Z","result":"running","epoch":"1"}`)
		if r.expectRuns("@hourly", time.Minute, ""); r.loseLock != nil {
			r.t.Error("the process has taken the lock, want that it leaves the turn to b")
		}
	})
}

func TestLateRunsAreSkipped(t *testing.T) {
	playJob(t, func(r *rig) {
		r.maxDelay = 10 * time.Minute
		r.expectRuns("@hourly", time.Minute, "")
		time.Sleep(68 * time.Minute)
		r.expectRuns("@hourly", time.Minute, "01:00")
		time.Sleep(61 * time.Minute)
		r.expectRuns("@hourly", time.Minute, "")
		r.expectRuns("@hourly", time.Hour, "03:00")
		r.expectLoggedOnce("is skipped")
		r.expectHistory("03:00 succeeded×1, 02:00 skipped×1, 01:00 succeeded×1")
	})
}

// A daily job runs once in the night of each daylight-saving change, even if its time is skipped or repeated.
func TestDaylightSavingNights(t *testing.T) {
	for _, c := range []struct{ expression, from, want string }{
		{"Europe/Berlin 30 2 * * *", "2026-03-28T23:00:00Z", "03:00"},
		{"Europe/Berlin 30 2 * * *", "2026-10-24T23:00:00Z", "02:30"},
		{"Europe/Berlin 30 * * * *", "2026-10-24T23:00:00Z", "01:30 02:30 02:30 03:30"},
		{"Australia/Lord_Howe 15 2 * * *", "2026-10-03T13:00:00Z", "02:30"},
		{"Australia/Lord_Howe 45 1 * * *", "2026-04-04T13:00:00Z", "01:45"},
		{"America/Santiago 0 0 * * *", "2026-09-06T02:00:00Z", "01:00"},
		{"America/Santiago 30 23 * * *", "2026-04-05T01:00:00Z", "23:30"},
	} {
		playJob(t, func(r *rig) {
			from, _ := time.Parse(time.RFC3339, c.from)
			r.skew.Store(int64(time.Until(from)))
			r.expectRuns("CRON_TZ="+c.expression, 4*time.Hour, c.want)
		})
	}
}

func TestClockJumps(t *testing.T) {
	playJob(t, func(r *rig) {
		time.AfterFunc(time.Minute, func() { r.skew.Store(int64(10 * time.Hour)) })
		time.AfterFunc(time.Minute+2*time.Second, func() { r.skew.Store(0) })
		time.AfterFunc(90*time.Minute, func() { r.memory.Delete(recordKey) })
		r.expectRuns("@hourly", 150*time.Minute, "10:00 02:00")
		r.expectLoggedOnce("delete the key /drm/schedules/x")
	})
}

func TestFaultsWhileRecording(t *testing.T) {
	for name, c := range map[string]struct {
		fault              func(r *rig, commit func()) error
		runs, afterRestart string
	}{
		"request lost":           {func(*rig, func()) error { return errors.New("no answer") }, "00:01", ""},
		"answer lost":            {func(_ *rig, commit func()) error { commit(); return errors.New("no answer") }, "00:01", ""},
		"lock lost":              {func(r *rig, commit func()) error { r.memory.Delete(lockKey); commit(); return nil }, "00:01", ""},
		"refused":                {func(*rig, func()) error { return cluster.ErrRefused }, "00:01", ""},
		"shutdown":               {func(r *rig, commit func()) error { r.stop(); commit(); return nil }, "", "00:01"},
		"paused after the write": {func(r *rig, commit func()) error { commit(); r.loseLock(); return nil }, "", ""},
		"overtaken": {func(r *rig, commit func()) error {
			r.memory.Put(recordKey, `{"due":"2000-01-01T00:01:00Z"}`)
			commit()
			return nil
		}, "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			playJob(t, func(r *rig) {
				r.onRecord = func(commit func()) error { return c.fault(r, commit) }
				r.expectRuns("* * * * *", 90*time.Second, c.runs)
				r.expectRuns("* * * * *", time.Second, c.afterRestart)
			})
		})
	}
}
