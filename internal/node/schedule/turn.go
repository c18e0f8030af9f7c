package schedule

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/callback"
	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/control/cron"
	"github.com/drm-cluster/drm/lease"
)

const maxErrorBytes = 500

// ErrStopped marks the error of a Func that was stopped before its end. The run is recorded as interrupted.
var ErrStopped = errors.New("stopped")

// errShutdown is the cause of a run's context after FinishTimeout.
var errShutdown = fmt.Errorf("%w: Options.FinishTimeout has passed", context.Canceled)

// compete queues for the lock and takes a turn. It leaves the queue when ctx ends, or when the record changes after
// revision rev, which usually means that another process has begun the run.
func (j *Job) compete(ctx context.Context, rev int64) error {
	locked, cancel := ExtendContext(ctx, j.FinishTimeout)
	defer cancel(nil)
	ended := make(chan struct{})
	defer func() { close(ended); j.Group.turns.Delete(j) }()
	var queueing sync.WaitGroup
	left := false
	queued, dequeue := context.WithCancel(ctx)
	queueing.Go(func() {
		if left = j.awaitChange(queued, rev) || ctx.Err() != nil; left {
			cancel(nil)
		}
	})
	release, err := j.Group.locking.Acquire(locked)
	if err == nil {
		defer release()
		queueing.Go(func() { j.releaseWhenQueued(queued, release) })
		err = j.Lock(locked, j.Name, func(run context.Context, epoch int64) error {
			dequeue()
			if queueing.Wait(); left {
				return nil
			}
			j.Group.turns.Store(j, ended)
			return j.takeTurn(ctx, run, epoch, release)
		})
	}
	dequeue()
	if queueing.Wait(); left {
		return nil
	}
	return err
}

// releaseWhenQueued calls release, for the job's slot, once its lock has two contenders, or returns when ctx ends. The
// job then waits for a holder, which may take hours, and no longer for etcd.
func (j *Job) releaseWhenQueued(ctx context.Context, release func()) {
	for times.Sleep(ctx, lockPollInterval) == nil {
		if n, err := j.Control.CountContenders(ctx, j.Name); err == nil && n > 1 {
			j.obstacles.note(lockTaken, j.Now(), "another process held its lock")
			release()
			return
		}
	}
}

// ExtendContext returns a context that ends finishTimeout after ctx.
func ExtendContext(ctx context.Context, finishTimeout time.Duration) (context.Context, context.CancelCauseFunc) {
	if finishTimeout <= 0 {
		return context.WithCancelCause(ctx)
	}
	extended, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		_ = times.Sleep(extended, finishTimeout) // it ends early only if extended has ended
		cancel(errShutdown)
	})
	return extended, func(cause error) { stop(); cancel(cause) }
}

// awaitChange reports whether the record changes after revision rev, before ctx ends.
func (j *Job) awaitChange(ctx context.Context, rev int64) bool {
	for {
		select {
		case changed := <-j.changed:
			if changed > rev {
				return true
			}
		case <-ctx.Done():
			return false
		}
	}
}

// turn is what the holder of the lock has recorded.
type turn struct {
	run         *control.Run // nil: there is nothing to run
	interrupted *control.Run // of an earlier holder
	missed      cron.Span
	late        time.Duration // of the newest time, if that was skipped
}

// takeTurn records what is due and runs it. ctx is that of Run. locked is that of the lock, which outlasts
// ctx by FinishTimeout. release frees the job's slot for the next turn.
func (j *Job) takeTurn(ctx, locked context.Context, epoch int64, release func()) error {
	lock := j.Control.EnclosingLock(locked, j.Name)
	if lock == nil { // drmtest has killed the node
		return lease.ErrClosed
	}
	if err := j.checkCordon(locked, j.Group.recording); err != nil || j.checkFunc() != "" { // the wait may have been long
		return err
	}
	var t turn
	err := j.updateUntilKnown(ctx, lock.Held, epoch, func(s *control.ScheduleRecord, processes []control.Process) error {
		if running := s.Running(); running == nil || running.Epoch != epoch {
			t = j.planTurn(s, processes, epoch)
		} else { // an earlier request has recorded the run
			t.run = new(*running)
		}
		return nil
	})
	release()
	if err != nil {
		return err
	}
	j.logTurn(t)
	if t.run == nil {
		return nil
	}
	if ctx.Err() != nil || locked.Err() != nil { // locked checks the clock, in case the process was paused
		return j.withdraw(ctx, lock.Held, *t.run)
	}
	logged := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(logged)
		j.logShutdown(t.run.Due)
	})
	j.execute(locked, lock.Held, *t.run)
	if !stop() {
		<-logged
	}
	return j.recordUnderLock(locked, lock.Held)
}

// planTurn changes the record for the holder of the lock with the given epoch: it ends an earlier holder's run, records
// the times that are not run, and begins the run of the newest time or of a trigger.
func (j *Job) planTurn(s *control.ScheduleRecord, processes []control.Process, epoch int64) (t turn) {
	t.interrupted = s.Interrupt()
	now := j.Now().UTC().Truncate(time.Millisecond)
	all, _ := s.Times(append(processes, control.Process{Expression: j.Expression.String()})) // own times are always known
	if t.interrupted != nil {
		j.obstacles.note(lockTaken, now, "an interrupted run held its lock")
	}
	run := control.Run{Node: j.Node, Epoch: epoch, Started: now}
	if j.isDue(s, now) {
		run.Due = cron.Set{j.Expression}.FindNewest(s.Covered(), now).UTC()
		t.missed = j.recordMissed(s, all, run.Due.Add(-time.Second))
		late := now.Sub(run.Due)
		if j.MaxDelay <= 0 || late <= j.MaxDelay {
			s.BeginRun(run)
			t.run = new(s.Runs[0])
			return t
		}
		t.late = late
		s.Skip(cron.Span{First: run.Due, Last: run.Due, Count: 1}, control.Run{Node: j.Node, Result: control.RunSkipped, Error: late.String() + " late"})
	}
	if !s.TriggeredAt.IsZero() {
		j.recordMissed(s, all, now)
		run.Due, run.Triggered = times.Later(now, s.Covered()), true
		s.BeginRun(run)
		t.run = new(s.Runs[0])
	}
	return t
}

func (j *Job) logTurn(t turn) {
	if t.interrupted != nil {
		j.Log.Warn("a scheduled run was interrupted and is not repeated", "due", t.interrupted.Due, "holder", t.interrupted.Node)
	}
	j.logMissed("scheduled times were missed; only the newest can run", t.missed)
	if t.late > 0 {
		j.Log.Warn("a scheduled run is too late and is skipped", "late", t.late)
	}
}

// withdraw leaves a run that is recorded but has not begun to another process.
func (j *Job) withdraw(ctx, held context.Context, run control.Run) error {
	return j.updateUntilKnown(ctx, held, run.Epoch, func(s *control.ScheduleRecord, _ []control.Process) error {
		if !s.Withdraw(run) {
			run.Result, run.Error = control.RunInterrupted, "its process was shut down before it began"
			s.EndRun(run)
		}
		return nil
	})
}

func (j *Job) logShutdown(due time.Time) {
	if j.FinishTimeout > 0 {
		j.Log.Warn("shutting down once the scheduled run has ended", "due", due, "timeout", j.FinishTimeout)
	} else {
		j.Log.Warn("shutting down during a scheduled run; set a finish timeout to let it end", "due", due)
	}
}

// execute calls Func for a run that is recorded, logs the result, and keeps it for recordResult.
func (j *Job) execute(ctx, held context.Context, run control.Run) {
	due := run.Due
	if j.Expression != nil {
		due = due.Truncate(time.Second).In(j.Expression.Zone())
	}
	err := callback.Call(j.Name, func() (err error) {
		run.ExitCode, err = j.Func(ctx, due)
		return err
	})
	run.Ended = j.Now().UTC().Truncate(time.Millisecond)
	switch cause := context.Cause(ctx); {
	case errors.Is(err, ErrStopped):
		run.Result, run.Error = control.RunInterrupted, summarize(err)
	case held.Err() != nil && !times.IsClosed(j.Closed):
		run.Result, run.Error = control.RunInterrupted, "stopped by the loss of its lock"
	case err == nil && cause != nil:
		run.Result, run.Error = control.RunSucceeded, "it returned nil after a shutdown had cancelled it"
	case err == nil:
		run.Result = control.RunSucceeded
	case cause != nil && (errors.Is(err, ctx.Err()) || errors.Is(err, cause)):
		run.Result, run.Error = control.RunInterrupted, "stopped by the shutdown of its process"
	default:
		run.Result, run.Error = control.RunFailed, summarize(err)
		j.Log.Error("a scheduled run failed and is not repeated", "due", due, "err", err)
	}
	if run.Result == control.RunInterrupted {
		j.Log.Error("a scheduled run was interrupted and is not repeated", "due", due, "reason", run.Error)
	}
	if run.Result == control.RunSucceeded {
		j.Log.Info("a scheduled run succeeded", "due", due, "duration", run.Ended.Sub(run.Started))
	}
	j.unrecorded.Store(&run)
}

// summarize returns the beginning of the first line of err, with secrets masked.
func summarize(err error) string {
	line, _, _ := strings.Cut(mask.Text(err.Error()), "\n")
	return strings.ToValidUTF8(line[:min(len(line), maxErrorBytes)], "")
}

// endRun is the change that stores the result of the last run.
func (j *Job) endRun(s *control.ScheduleRecord, _ []control.Process) error {
	if run := j.unrecorded.Load(); run != nil {
		s.EndRun(*run)
	}
	return nil
}

// recordUnderLock stores the result of the last run before the lock is released, so that no other process takes the run
// for interrupted.
func (j *Job) recordUnderLock(ctx, held context.Context) error {
	err := j.updateUntilKnown(ctx, held, 0, j.endRun)
	if err == nil {
		j.unrecorded.Store(nil)
	}
	return err
}

// recordResult stores the result of the last run if recordUnderLock could not, as after an outage. It needs no lock,
// because it changes only the run's own entry.
func (j *Job) recordResult(ctx context.Context) error {
	if j.unrecorded.Load() == nil {
		return nil
	}
	_, err := j.update(ctx, j.Group.recording, j.endRun)
	if err == nil {
		j.unrecorded.Store(nil)
	}
	return err
}

// updateUntilKnown repeats an update until its outcome is known. It makes one attempt even if ctx has ended, so that a
// shutdown is recorded. It returns immediately when held ends, because a function that outlives its lock ends the
// process. Each attempt gets more time than the last, so that the update finishes on a slow store.
func (j *Job) updateUntilKnown(ctx, held context.Context, epoch int64, change control.ScheduleChange) error {
	for timeout := requestTimeout; held.Err() == nil; timeout = min(2*timeout, maxUpdateTimeout) {
		_, err := j.updateWithin(held, timeout, j.Group.recording, epoch, change)
		if err == nil || errors.Is(err, control.ErrLockLost) || errors.Is(err, cluster.ErrRefused) || times.Sleep(ctx, retryPause) != nil {
			return err
		}
	}
	return context.Cause(held)
}
