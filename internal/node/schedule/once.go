package schedule

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/lease"
)

// ErrNotChosen means that RunOnce has not called Func, because another call was chosen or the schedule is paused.
var ErrNotChosen = errors.New("this caller doesn't run the command")

// Once describes a call of drm exec --once-in.
type Once struct {
	Period time.Duration
	// Began is when the caller started, by Job.Now.
	Began time.Time
	// Wait is how long the call may wait for the store to choose a caller. It is at least minChoiceTimeout.
	Wait time.Duration
	// Warn reports a wrong clock.
	Warn func(string)
}

// onceCall is the state of one call of RunOnce.
type onceCall struct {
	job  *Job
	once Once
	call control.Call // its Due is that of the run

	lease      cluster.LeaseID // of the call's marker; 0 until it is granted
	inDoubt    bool            // a write of the marker has had no response
	deferred   time.Duration   // how long the call has waited for others, because its node is cordoned
	lastEpoch  int64           // of the newest run when the call was chosen
	wrongClock string
}

func (j *Job) newCall(once Once) control.Call {
	return control.Call{Node: j.Node, Period: once.Period, Due: once.Began.UTC().Truncate(time.Millisecond)}
}

// RunOnce calls Func if this call is the first of its period, and records the run. It returns nil if it has called
// Func, whatever the result was. Expression is not used, and Lock decides how long to wait for a holder.
//
//	write the marker (once_marker.go) ─▶ record the call as waiting ─▶ take the lock ─▶ record the run ─▶ run
//
// The marker comes before the lock, so that the other callers exit immediately. The waiting entry outlasts the marker,
// and shows a time whose caller has died before the run.
func (j *Job) RunOnce(ctx context.Context, once Once) error {
	c := &onceCall{job: j, once: once, call: j.newCall(once)}
	err := c.claimPeriod(ctx, max(once.Wait, minChoiceTimeout))
	if c.wrongClock != "" {
		once.Warn(c.wrongClock)
	}
	if err != nil {
		return err
	}
	if ended := c.recordWithoutLock(ctx, control.Run{Result: control.RunWaiting}); ended {
		return ErrNotChosen
	}
	outcome := make(chan error, 1) // drmtest abandons the function of a killed node, which then outlasts Lock
	err = j.Lock(ctx, j.Name, func(locked context.Context, _ int64) error {
		outcome <- c.runUnderLock(ctx, context.WithoutCancel(locked)) // locked also ends with the time to wait for it
		return nil
	})
	select {
	case err := <-outcome: // also if the lock was lost after the run, while its result was being recorded
		return err
	default:
		c.recordWithoutLock(context.WithoutCancel(ctx), control.Run{Result: control.RunSkipped, Error: summarize(err)})
		return err
	}
}

// MissOnce records that a call can't run because of cause, unless its period has a run. Another call may still run.
func (j *Job) MissOnce(ctx context.Context, once Once, cause error) error {
	_, err := j.update(ctx, j.Group.waiting, func(s *control.ScheduleRecord, _ []control.Process) error {
		s.MissCall(j.newCall(once), j.Now(), summarize(cause))
		return nil
	})
	return err
}

// record makes entry the call's entry in s, and reports whether the call may still run.
func (c *onceCall) record(s *control.ScheduleRecord, entry control.Run) (mayRun bool) {
	if s.HasRunSince(c.call, c.lastEpoch) { // the marker has expired in an outage, before the call was recorded
		s.ForgetCall(c.call)
		return false
	}
	if entry.Result == control.RunWaiting {
		s.MarkerLease = int64(c.lease)
	}
	if s.Paused && s.TriggeredAt.IsZero() {
		entry = control.Run{Result: control.RunPaused}
	}
	s.RecordCall(c.call, entry)
	return entry.Result != control.RunPaused
}

// recordWithoutLock makes one attempt to store the call's entry, and reports whether that has ended the call. It
// ignores an error: runUnderLock records the call again, and the exit code reports a call that doesn't get that far.
func (c *onceCall) recordWithoutLock(ctx context.Context, entry control.Run) (ended bool) {
	_, err := c.job.update(ctx, c.job.Group.waiting, func(s *control.ScheduleRecord, _ []control.Process) error {
		ended = !c.record(s, entry)
		return nil
	})
	return ended && err == nil
}

// runUnderLock records the run and calls Func with locked. Func also runs under a role that covers only locks and
// markers, which can't record it.
func (c *onceCall) runUnderLock(ctx, locked context.Context) error {
	j := c.job
	lock := j.Control.EnclosingLock(locked, j.Name)
	if lock == nil { // drmtest has killed the node
		return lease.ErrClosed
	}
	run, mayRun := control.Run{Due: c.call.Due, Node: j.Node, Epoch: lock.Epoch, Result: control.RunRunning}, true
	err := j.updateUntilKnown(ctx, lock.Held, lock.Epoch, func(s *control.ScheduleRecord, _ []control.Process) error {
		if running := s.Running(); running == nil || running.Epoch != lock.Epoch { // else an earlier request has recorded it
			s.Interrupt()
			run.Started, run.Triggered = j.Now().UTC().Truncate(time.Millisecond), !s.TriggeredAt.IsZero()
			mayRun = c.record(s, run)
		}
		return nil
	})
	switch {
	case !mayRun:
		return ErrNotChosen
	case err != nil && !errors.Is(err, cluster.ErrRefused):
		return fmt.Errorf("not started, because the run can't be recorded: %w", cmp.Or(context.Cause(ctx), err))
	}
	j.execute(locked, lock.Held, run)
	ending, cancel := context.WithTimeout(ctx, max(requestTimeout, j.Group.presence.ttl/2)) // the outage that a run survives
	defer cancel()
	_ = j.recordUnderLock(ending, lock.Held) // without it, the run counts as interrupted
	return nil
}
