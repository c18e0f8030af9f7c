// Package schedule runs a function once for each time of a cron expression, in one of several processes.
//
// Every process takes a turn at start and at each scheduled time:
//
//	take the lock ─▶ read the record ─▶ record the newest time, if it is later ─▶ run ─▶ record the result
//
// A time is recorded before it runs, so it never runs twice. The lock keeps runs from overlapping.
package schedule

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/callback"
	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/lease"
)

const (
	requestTimeout = 2 * time.Second // of one write
	retryPause     = 250 * time.Millisecond
	maxTurnPause   = 8 * time.Second // between turns that fail
	recheckAfter   = time.Minute     // for a record with a warning, so that its deletion is noticed before the next time
	maxErrorBytes  = 500
)

// Job is one process's part in a schedule.
type Job struct {
	Name       string
	Expression *Expression
	// MaxDelay, if positive, is how late a run may begin. A later one is skipped.
	MaxDelay time.Duration
	// Func is called for each run. Control.EnclosingLock finds the run's lock and epoch in ctx.
	Func func(ctx context.Context, due time.Time) error
	// Lock is drm.Node.Lock, of the node that the fields below describe.
	Lock func(ctx context.Context, name string, f func(context.Context, int64) error) error

	Node, Prefix string
	Control      *control.Client
	Log          *slog.Logger
	Closed       <-chan struct{}
	Now          func() time.Time // the wall clock

	checked         time.Time // when the record was last compared with the clock
	warning         string    // about the record at that time
	otherExpression string    // the last one that was warned about
}

// Run takes turns until ctx ends, and then returns nil. It returns an error if the node is closed, the caller already
// holds the lock, or the store refuses a request before any turn has succeeded.
func (j *Job) Run(ctx context.Context) error {
	started, pause := false, retryPause
	for {
		err := j.Lock(ctx, j.Name, j.takeTurn)
		switch {
		case ctx.Err() != nil:
			return nil
		case times.IsClosed(j.Closed):
			return lease.ErrClosed
		case err == nil:
			started, pause = true, retryPause
			j.awaitNextTurn(ctx)
		case errors.Is(err, cluster.ErrLocked), !started && errors.Is(err, cluster.ErrRefused):
			return err
		default:
			if pause == retryPause {
				j.Log.Warn("the schedule's lock or record is unavailable; retrying", "err", err)
			}
			j.sleep(ctx, pause)
			pause = min(2*pause, maxTurnPause)
		}
	}
}

// sleep waits for d. It returns false as soon as ctx ends or the node is closed.
func (j *Job) sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
	case <-j.Closed:
	}
	return false
}

// awaitNextTurn returns at the next scheduled time, or when the clock was set back. It reads the clock every second,
// because timers notice neither a suspend nor a clock that is set.
func (j *Job) awaitNextTurn(ctx context.Context) {
	next := j.Expression.Next(j.checked)
	if recheck := j.checked.Add(recheckAfter); next.IsZero() || j.warning != "" && recheck.Before(next) {
		next = recheck
	}
	for {
		now := j.Now()
		if !now.Before(next) || now.Before(j.checked) || !j.sleep(ctx, min(next.Sub(now), time.Second)) {
			return
		}
	}
}

// takeTurn runs the newest scheduled time unless it is recorded. The caller holds the lock.
func (j *Job) takeTurn(ctx context.Context, epoch int64) error {
	lock := j.Control.EnclosingLock(ctx, j.Name)
	if lock == nil { // drmtest has killed the node
		return lease.ErrClosed
	}
	last, writer, err := j.Control.OpenSchedule(ctx, j.Name, epoch)
	if err != nil {
		return err
	}
	write := func(s control.Schedule) error { return writeRecord(ctx, lock.Held, writer, s) }
	j.checked = j.Now().UTC().Truncate(time.Second)
	j.logWarnings(last)
	if last.Due.IsZero() {
		return write(control.Schedule{Expression: j.Expression.text, Due: j.checked})
	}
	if last.Result == control.RunRunning {
		j.Log.Warn("a scheduled run was interrupted and is not repeated", "due", last.Due, "holder", last.Node)
		last.Result = control.RunInterrupted
		if err := write(last); err != nil {
			return err
		}
	}
	if !j.Expression.isDue(last.Due, j.checked) {
		return nil
	}
	due, missed := j.Expression.findNewest(last.Due, j.checked)
	run := control.Schedule{Expression: j.Expression.text, Due: due.UTC(), Node: j.Node, Epoch: epoch, Result: control.RunRunning}
	if late := j.Now().Sub(due).Round(time.Millisecond); j.MaxDelay > 0 && late > j.MaxDelay {
		j.Log.Warn("a scheduled run is too late and is skipped", "due", due, "late", late, "missed", missed+1)
		run.Result, run.Error = control.RunSkipped, late.String()+" late"
		return write(run)
	}
	if err := write(run); err != nil {
		return err
	}
	if ctx.Err() != nil { // the run has not begun, so leave it to another process
		return write(last)
	}
	j.logMissed(due, missed)
	run.Result, run.Error = j.callFunc(ctx, due)
	run.Ended = j.Now().UTC().Truncate(time.Millisecond)
	return write(run)
}

// logWarnings logs each problem with the record once.
func (j *Job) logWarnings(last control.Schedule) {
	warning := last.Warning(j.Prefix, j.Name, j.checked)
	if warning != "" && warning != j.warning {
		j.Log.Warn(warning)
	}
	j.warning = warning
	if other := last.Expression; other != "" && other != j.Expression.text && other != j.otherExpression {
		j.Log.Warn("the schedule's expression differs from the recorded one; use the same in all processes",
			"expression", j.Expression.text, "recorded", other)
		j.otherExpression = other
	}
}

func (j *Job) logMissed(due time.Time, missed int) {
	count := slog.Int("missed", missed)
	if missed == maxCounted {
		count = slog.String("missed", fmt.Sprint(missed, "+"))
	}
	if missed > 0 {
		j.Log.Warn("scheduled times were missed; running only the newest", count, "due", due)
	}
}

// callFunc calls Func, logs a failure, and returns the result and error text for the record.
func (j *Job) callFunc(ctx context.Context, due time.Time) (control.RunResult, string) {
	err := callback.Call(j.Name, func() error { return j.Func(ctx, due) })
	switch {
	case err == nil:
		return control.RunSucceeded, ""
	case ctx.Err() != nil && (errors.Is(err, ctx.Err()) || errors.Is(err, context.Cause(ctx))):
		return control.RunInterrupted, ""
	}
	j.Log.Error("a scheduled run failed and is not repeated", "due", due, "err", err)
	line, _, _ := strings.Cut(mask.Text(err.Error()), "\n")
	return control.RunFailed, strings.ToValidUTF8(line[:min(len(line), maxErrorBytes)], "")
}

// writeRecord repeats a write until its outcome is known. It makes one attempt even if ctx has ended, so that a
// shutdown is recorded. It returns immediately when held ends, because a function that outlives its lock ends the
// process.
func writeRecord(ctx, held context.Context, w *control.ScheduleWriter, s control.Schedule) error {
	for held.Err() == nil {
		request, cancel := context.WithTimeout(held, requestTimeout)
		err := w.Write(request, s)
		cancel()
		if err == nil || errors.Is(err, control.ErrScheduleConflict) || errors.Is(err, cluster.ErrRefused) || times.Sleep(ctx, retryPause) != nil {
			return err
		}
	}
	return context.Cause(held)
}
