package drm

import (
	"context"
	"errors"
	"time"

	"github.com/drm-cluster/drm/internal/control"
)

// Schedule describes a schedule of [Node.Cron] or drm exec, as drm get schedules and the HTTP API do.
type Schedule struct {
	Name       string
	Expression string // of the newest process, if they differ
	// Phase is "scheduled", "running", "paused" or "troubled". It is "unknown" if this program can't parse the
	// expression, as without a time zone database.
	Phase string
	// Problems says why the schedule is troubled: "failed", "missed", "overdue", "no_process", "overrun" or "record".
	// Reason has the same in words.
	Problems []string
	Reason   string
	// Next is the oldest time that is still to be run, so it has passed if the run is overdue. It is zero while the
	// schedule is paused, and for drm exec --once-in.
	Next        time.Time
	Nodes       []string       // the IDs of the live processes that have the schedule
	LastSuccess time.Time      // when the last successful run ended
	Runs        []ScheduledRun // up to 20, the newest first; the last failure stays among them
}

// ScheduledRun is one run of a schedule, or consecutive times that have no run for the same reason.
type ScheduledRun struct {
	// Due is the scheduled time, or the newest of several. For a triggered run, it is the time at which that began.
	Due time.Time
	// Result is "running", "succeeded", "failed" or "interrupted" for a run, and "skipped", "missed", "paused" or
	// "waiting" for times without one. Error has the reason.
	Result, Error string
	Node          string
	Started       time.Time
	Duration      time.Duration // 0 unless the run has recorded its end
	ExitCode      *int          // nil unless the run was a command that has exited
	Triggered     bool          // the run was requested with TriggerSchedule or drm trigger
	// Times is the number of times without a run, and First is the oldest of them.
	Times int
	First time.Time
}

// Schedules returns all schedules of the cluster, ordered by name. It reads etcd, and works without Run.
func (n *Node) Schedules(ctx context.Context) ([]Schedule, error) {
	reports, err := n.core().Control().Schedules(ctx)
	if err != nil {
		return nil, err
	}
	all := make([]Schedule, len(reports))
	for i, r := range reports {
		all[i] = newSchedule(r)
	}
	return all, nil
}

// newSchedule converts the control layer's report of a schedule.
func newSchedule(r control.Schedule) Schedule {
	s := Schedule{
		Name: r.Name, Expression: r.Expression, Phase: string(r.Phase), Reason: r.Reason, Next: r.Next, Nodes: r.ListNodes(),
		LastSuccess: r.LastSuccess,
	}
	for _, p := range r.Problems {
		s.Problems = append(s.Problems, string(p))
	}
	for _, run := range r.Runs {
		s.Runs = append(s.Runs, ScheduledRun{
			Due: run.Due, Result: string(run.Result), Error: run.Error, Node: run.Node, Started: run.Started, Duration: run.Duration(),
			ExitCode: run.ExitCode, Triggered: run.Triggered, Times: run.Times, First: run.First,
		})
	}
	return s
}

// PauseSchedule stops a schedule in all processes until [Node.ResumeSchedule]. A run in progress continues. The error
// matches [ErrNotFound] if the schedule doesn't exist.
func (n *Node) PauseSchedule(ctx context.Context, name string) error {
	_, err := n.core().Control().PauseSchedule(ctx, name, true)
	return err
}

// ResumeSchedule ends the pause of a schedule. The times that have passed meanwhile don't run. The error matches
// [ErrNotFound] if the schedule doesn't exist.
func (n *Node) ResumeSchedule(ctx context.Context, name string) error {
	_, err := n.core().Control().PauseSchedule(ctx, name, false)
	return err
}

// TriggerSchedule makes one process run a schedule now, even if it is paused, and doesn't wait for the run. It fails
// during a run, and if no process has the schedule. A job of drm exec --once-in runs at its next call. The error matches
// [ErrNotFound] if the schedule doesn't exist.
func (n *Node) TriggerSchedule(ctx context.Context, name string) error {
	return n.core().Control().TriggerSchedule(ctx, name)
}

// RemoveSchedule deletes the record of a schedule that is no longer used, with its runs. It fails while a process has
// the schedule. Removing a schedule that doesn't exist is not an error.
func (n *Node) RemoveSchedule(ctx context.Context, name string) error {
	if err := n.core().Control().RemoveSchedule(ctx, name); !errors.Is(err, ErrNotFound) {
		return err
	}
	return nil
}
