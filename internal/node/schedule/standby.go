package schedule

import (
	"context"
	"errors"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/control"
)

// errStandBy ends the turn of a process that leaves the run to the others.
var errStandBy = errors.New("the run is left to other processes")

// checkFunc returns why Func can't run here, or "".
func (j *Job) checkFunc() string {
	if j.Check != nil {
		if err := j.Check(); err != nil {
			return summarize(err)
		}
	}
	return ""
}

// awaitRunnable returns true when Func can run here, and false if the job ends first. Until then, the process takes no
// turn, and its announcement has the reason. A time that no process can run therefore stays due.
func (j *Job) awaitRunnable(ctx context.Context) bool {
	for announced := ""; !j.hasEnded(ctx); j.sleep(ctx, lockPollInterval) {
		problem := j.checkFunc()
		if announced != "" {
			j.obstacles.note(cannotRun, j.Now(), "no process could run it: "+announced)
		}
		if problem != announced {
			j.announcement.change(j.describeProcess(problem))
			j.logRunnable(problem)
		}
		if announced = problem; problem == "" {
			return true
		}
	}
	return false
}

func (j *Job) logRunnable(problem string) {
	if problem == "" {
		j.Log.Info("this process can run the job again")
	} else {
		j.Log.Error("this process can't run the job, and leaves it to the others", "err", problem)
	}
}

// checkCordon returns errStandBy if this node is cordoned, and a process on a node that isn't can take the turn.
//
// Every turn calls it under the lock. drm drain reads the locks after it has written the cordon, so either the turn
// sees the cordon, or the drain sees the turn.
func (j *Job) checkCordon(ctx context.Context, slots limit.Slots) error {
	err := callInSlot(ctx, slots, requestTimeout, func(ctx context.Context) error {
		if cordoned, err := j.Control.FindCordoned(ctx, j.Node); len(cordoned) == 0 {
			return err
		}
		s, processes, err := j.Control.ReadSchedule(ctx, j.Name)
		if err != nil {
			return err
		}
		var able []string
		now := j.readClock()
		anyExpression := !s.TriggeredAt.IsZero() || !j.isDue(s, now) // the turn is not for a time of this process
		for _, p := range processes {
			set, _ := s.Times([]control.Process{p}) // the times of an invalid expression are unknown
			if p.Error == "" && (anyExpression || set.IsDue(s.Covered(), now)) {
				able = append(able, p.Node)
			}
		}
		cordoned, err := j.Control.FindCordoned(ctx, able...)
		if err == nil && len(cordoned) < len(able) {
			return errStandBy
		}
		return err
	})
	if errors.Is(err, cluster.ErrRefused) { // a role may cover only locks and schedules
		j.Group.cordonsDenied.Do(func() { j.Log.Warn("scheduled runs ignore cordons, because etcd refuses to show them", "err", err) })
		return nil
	}
	return err
}

// competeUnlessCordoned calls compete, or waits for another process to take the turn. It checks the cordon before it
// asks for the lock too, so that a drained machine can be switched off without leaving a key in the lock's queue.
func (j *Job) competeUnlessCordoned(ctx context.Context, rev int64) error {
	err := j.checkCordon(ctx, j.Group.waiting)
	if err == nil {
		err = j.compete(ctx, rev)
	}
	if !errors.Is(err, errStandBy) {
		return err
	}
	defer j.Group.lockPolls.join()()
	j.sleep(ctx, j.Group.lockPolls.currentInterval()) // the other processes may be gone by then
	j.obstacles.note(leftToOthers, j.Now(), j.Node+" is cordoned, and no other process took it")
	return nil
}
