// Package schedule runs a function once for each time of a cron expression, in one of several processes.
//
// Every process announces itself (presence.go), and watches the schedule's record (watch.go) and the clock (job.go).
// When a time is due, or an operator has triggered a run, the processes compete for a turn (turn.go):
//
//	take the lock ─▶ record the newest time, unless another process has ─▶ run ─▶ record the result
//
// A time is recorded before it runs, so it never runs twice, and the same write records the older times that never will.
// The lock keeps runs from overlapping. Nobody queues for it during a run, because a process that freezes in the queue
// would block the schedule until its lease expires. The jobs of a process share a Group, which bounds their requests.
//
// A process that can't run the job, or whose node is cordoned, leaves the turns to the others (standby.go). The callers
// of drm exec --once-in share the record and the lock, but bring their own times (once.go).
package schedule

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/control/cron"
	"github.com/drm-cluster/drm/lease"
)

const (
	requestTimeout   = 5 * time.Second    // of one update of the record, which takes up to four requests
	maxUpdateTimeout = 4 * requestTimeout // of a repeated update under the lock
	retryPause       = 250 * time.Millisecond
	maxRetryPause    = 8 * time.Second
	// lockPollInterval is how often a standby checks that the run in progress still has its lock. This interval and the
	// next are longer in a process with hundreds of jobs; see pollPace.
	lockPollInterval = 2 * time.Second
	// recheckInterval is how often the record is read although the watch has reported nothing.
	recheckInterval = time.Minute
)

// Job is one process's part in a schedule.
type Job struct {
	Name       string
	Expression *cron.Expression
	// MaxDelay, if positive, is how late a run may begin. A later one is skipped.
	MaxDelay time.Duration
	// FinishTimeout is how long the context of Func outlasts that of Run.
	FinishTimeout time.Duration
	// Func is called for each run. Control.EnclosingLock finds the run's lock and epoch in ctx. exitCode is nil unless
	// a command has run.
	Func func(ctx context.Context, due time.Time) (exitCode *int, err error)
	// Check, if set, returns an error while Func can't run on this machine. It is called before each run.
	Check func() error
	// Lock is drm.Node.Lock, of the node that the fields below describe.
	Lock func(ctx context.Context, name string, f func(context.Context, int64) error) error

	Node    string
	Control *control.Client
	Group   *Group
	Log     *slog.Logger
	Closed  <-chan struct{}
	Now     func() time.Time // the wall clock

	announcement *announcement
	obstacles    obstacles
	changed      <-chan int64 // has the revision of the record's latest change, until that is received
	// unrecorded is a result that has not reached the store. It is atomic because drmtest abandons the turn of a killed
	// node, which then outlasts Run.
	unrecorded atomic.Pointer[control.Run]

	warning, otherExpression string // the last ones that were logged
}

// Run runs the schedule until ctx ends, and then returns nil. It returns an error if the node is closed, the caller
// already holds the lock, or the store refuses the first requests.
func (j *Job) Run(ctx context.Context) error {
	if j.Control.EnclosingLock(ctx, j.Name) != nil {
		return j.Lock(ctx, j.Name, nil) // it fails, with advice about nested locks
	}
	defer j.Group.rechecks.join()()
	j.obstacles.note(notStarted, j.Now(), "no process was running and connected to etcd")
	err := j.repeat(ctx, func(ctx context.Context) (done bool, err error) { return true, j.introduce(ctx) }, true)
	if err != nil || ctx.Err() != nil {
		return err
	}
	var background sync.WaitGroup
	defer background.Wait()
	ctx, leave := context.WithCancel(ctx)
	defer leave()
	j.announcement = j.Group.presence.announce(ctx, j.Name, j.describeProcess(""), j.Log)
	background.Go(func() { j.announcement.maintain(ctx) })
	var unsubscribe func()
	j.changed, unsubscribe = j.Group.watch.subscribe(j.Name)
	defer unsubscribe()
	err = j.repeat(ctx, func(ctx context.Context) (done bool, err error) { return false, j.advance(ctx) }, false)
	run := j.unrecorded.Load()
	ending, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestTimeout) // includes the wait for a slot
	defer cancel()
	if lost := j.recordResult(ending); lost != nil && run != nil {
		j.Log.Error("the result of the last run can't be recorded, so it will be reported as interrupted",
			"due", run.Due, "result", run.Outcome(), "err", lost)
	}
	return err
}

// describeProcess returns the announcement of this process. problem is why it can't run the job, or "".
func (j *Job) describeProcess(problem string) control.Process {
	return control.Process{Node: j.Node, Expression: j.Expression.String(), Error: problem}
}

func (j *Job) hasEnded(ctx context.Context) bool { return ctx.Err() != nil || times.IsClosed(j.Closed) }

// repeat calls step until that is done or ctx ends, and backs off after errors. It fails if the node is closed, and if
// starting is set and the store refuses a request.
func (j *Job) repeat(ctx context.Context, step func(context.Context) (done bool, err error), starting bool) error {
	for pause := retryPause; ; {
		done, err := step(ctx)
		switch {
		case ctx.Err() != nil:
			return nil
		case times.IsClosed(j.Closed):
			return lease.ErrClosed
		case err == nil && done, starting && errors.Is(err, cluster.ErrRefused):
			return err
		case err == nil:
			pause = retryPause
		default:
			if pause == retryPause {
				j.Log.Warn("the schedule's lock or record is unavailable; retrying", "err", err)
			}
			j.sleep(ctx, pause)
			j.obstacles.note(storeFailed, j.Now(), "etcd was unavailable to "+j.Node)
			pause = min(2*pause, maxRetryPause)
		}
	}
}

// sleep waits for d. It returns false as soon as the record changes, ctx ends or the node is closed.
func (j *Job) sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-j.changed:
	case <-ctx.Done():
	case <-j.Closed:
	}
	return false
}

// readClock returns the wall clock in whole seconds, as scheduled times are.
func (j *Job) readClock() time.Time { return j.Now().UTC().Truncate(time.Second) }

// update changes the record without a lock.
func (j *Job) update(ctx context.Context, slots limit.Slots, change control.ScheduleChange) (*control.ScheduleRecord, error) {
	return j.updateWithin(ctx, requestTimeout, slots, 0, change)
}

// updateWithin calls Control.UpdateSchedule in one of slots.
func (j *Job) updateWithin(
	ctx context.Context, timeout time.Duration, slots limit.Slots, epoch int64, change control.ScheduleChange,
) (s *control.ScheduleRecord, err error) {
	err = callInSlot(ctx, slots, timeout, func(ctx context.Context) (err error) {
		s, err = j.Control.UpdateSchedule(ctx, j.Name, epoch, change)
		return err
	})
	return s, err
}

// findLock calls Control.FindLock for a job without a lock.
func (j *Job) findLock(ctx context.Context, epoch int64) (lock cluster.Guard, err error) {
	err = callInSlot(ctx, j.Group.waiting, requestTimeout, func(ctx context.Context) (err error) {
		lock, err = j.Control.FindLock(ctx, j.Name, epoch)
		return err
	})
	return lock, err
}

// introduce makes this process's expression the recorded one. A new expression counts from now.
func (j *Job) introduce(ctx context.Context) error {
	if _, err := j.findLock(ctx, 0); errors.Is(err, cluster.ErrRefused) { // don't find that out at the first run
		return err
	}
	var missed cron.Span
	_, err := j.update(ctx, j.Group.waiting, func(s *control.ScheduleRecord, processes []control.Process) error {
		now, own := j.readClock(), j.Expression.String()
		j.logWarning(s, now)
		switch missed = (cron.Span{}); {
		case s.Since.IsZero():
			s.Since = now
		case s.Expression != own && s.Expression != "":
			set, _ := s.Times(processes) // the times of an invalid expression are unknown
			missed = s.Miss(set, now, "the expression was changed before the time was run")
			s.Since = times.Later(s.Since, now)
		}
		s.Expression = own
		return nil
	})
	if err == nil {
		j.logMissed("the expression has changed, so times of the previous one are not run", missed)
	}
	return err
}

// advance reads the record, and then takes a turn or waits for a reason to read it again.
func (j *Job) advance(ctx context.Context) error {
	if err := j.recordResult(ctx); err != nil || !j.awaitRunnable(ctx) {
		return err
	}
	s, err := j.update(ctx, j.Group.waiting, j.adoptExpression)
	if err != nil {
		return err
	}
	if s.Since.IsZero() { // the record was deleted or damaged
		return j.introduce(ctx)
	}
	now := j.readClock()
	j.logWarning(s, now)
	if running := s.Running(); running != nil {
		if err := j.awaitRun(ctx, running.Epoch); !errors.Is(err, control.ErrLockLost) {
			return err
		}
	} else if !j.isDue(s, now) && s.TriggeredAt.IsZero() {
		j.awaitTime(ctx, s, now)
		return nil
	}
	return j.competeUnlessCordoned(ctx, s.Rev)
}

// adoptExpression records this process's expression if it is that of the newest process, as after a rollback. The
// expression has been in force all along, so no time is skipped. adoptExpression logs a newer, different one.
func (j *Job) adoptExpression(s *control.ScheduleRecord, processes []control.Process) error {
	if len(processes) == 0 || s.Since.IsZero() {
		return nil
	}
	switch own, newest := j.Expression.String(), processes[len(processes)-1].Expression; {
	case newest == own:
		s.Expression = own
	case newest != own && newest != j.otherExpression:
		j.Log.Warn("the schedule's expression differs from that of a newer process, and the times of both run; use the same in all processes",
			"expression", own, "newer", newest)
		j.otherExpression = newest
	}
	return nil
}

// isDue reports whether this process's expression has a time to run.
func (j *Job) isDue(s *control.ScheduleRecord, now time.Time) bool {
	return !s.Paused && !s.Since.IsZero() && cron.Set{j.Expression}.IsDue(s.Covered(), now)
}

// awaitRun waits while another process runs the schedule under epoch. It returns nil when the record changes, and
// control.ErrLockLost when the lock is gone.
func (j *Job) awaitRun(ctx context.Context, epoch int64) error {
	defer j.Group.lockPolls.join()()
	for {
		lock, err := j.findLock(ctx, epoch)
		if err != nil || lock.Path == "" {
			return cmp.Or(err, control.ErrLockLost)
		}
		if !j.sleep(ctx, j.Group.lockPolls.currentInterval()) {
			return nil
		}
	}
}

// awaitTime returns at the next scheduled time, when the record changes, or when the clock was set back to before
// checked. It reads the clock every second, because timers notice neither a suspend nor a clock that is set.
func (j *Job) awaitTime(ctx context.Context, s *control.ScheduleRecord, checked time.Time) {
	until := checked.Add(j.Group.rechecks.currentInterval())
	if next := j.Expression.Next(s.Covered()); !next.IsZero() && !s.Paused {
		until = times.Earlier(until, next)
	}
	for {
		now := j.Now()
		if !now.Before(until) || now.Before(checked) || !j.sleep(ctx, min(until.Sub(now), time.Second)) {
			return
		}
	}
}

// logWarning logs each problem with the record once.
func (j *Job) logWarning(s *control.ScheduleRecord, now time.Time) {
	warning := s.Warning(j.Control.ScheduleKey(j.Name), now)
	if warning != "" && warning != j.warning {
		j.Log.Warn(warning)
	}
	j.warning = warning
}
