package schedule

import (
	"cmp"
	"context"
	"time"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/control/cron"
)

// RunOnce calls Func for drm exec --once-in, unless the schedule is paused, and records the run. ctx must be that of the
// job's lock. Expression is not used.
//
// The caller has won its period, so no other would run in its place. Func therefore runs even if the record can't be
// written, as under a role that covers only locks and markers.
func (j *Job) RunOnce(ctx context.Context, period time.Duration) {
	lock, now := j.Control.EnclosingLock(ctx, j.Name), j.Now().UTC().Truncate(time.Millisecond)
	run := control.Run{Due: now.Truncate(time.Second), Node: j.Node, Epoch: lock.Epoch, Started: now}
	paused := false
	starting, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	_ = j.updateUntilKnown(starting, lock.Held, lock.Epoch, func(s *control.ScheduleRecord, _ []control.Process) error {
		if running := s.Running(); running != nil && running.Epoch == lock.Epoch { // an earlier request has recorded it
			return nil
		}
		s.Interrupt()
		if paused = s.Paused; paused {
			j.skipOnce(s, period, run.Due, control.Run{Result: control.RunPaused})
			return nil
		}
		s.Expression, s.Since = control.OnceIn(period), cmp.Or(s.Since, run.Due)
		s.BeginRun(run)
		return nil
	})
	if paused {
		return
	}
	j.execute(ctx, lock.Held, run)
	ending, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	_ = j.recordUnderLock(ending, lock.Held) // without it, the run counts as interrupted
}

// SkipOnce records that the caller of drm exec --once-in has won its period, but has not got the lock because of cause.
func (j *Job) SkipOnce(ctx context.Context, period time.Duration, cause error) {
	due := j.readClock()
	_, _ = j.update(ctx, j.Group.waiting, 0, func(s *control.ScheduleRecord, _ []control.Process) error { // the exit code reports it too
		j.skipOnce(s, period, due, control.Run{Node: j.Node, Result: control.RunSkipped, Error: summarize(cause)})
		return nil
	})
}

func (j *Job) skipOnce(s *control.ScheduleRecord, period time.Duration, due time.Time, why control.Run) {
	s.Expression, s.Since = control.OnceIn(period), cmp.Or(s.Since, due)
	s.Skip(cron.Span{First: due, Last: due, Count: 1}, why)
}
