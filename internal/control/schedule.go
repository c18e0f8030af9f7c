package control

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/lease"
)

// Both roots sort after the range that nodes watch.
const (
	schedulesRoot = "schedules/"           // <name> holds a ScheduleRecord
	processesRoot = "schedules-processes/" // <name>/<random> holds a Process, on a lease
)

// SchedulePath returns the path of the record of a schedule.
func SchedulePath(name string) string { return schedulesRoot + name }

// ProcessPath returns the path under which a process announces that it has a schedule.
func ProcessPath(name string, random uint64) string {
	return fmt.Sprintf("%s%s/%x", processesRoot, name, random)
}

// ScheduleKey returns the full key of the record of a schedule.
func (c *Client) ScheduleKey(name string) string { return c.cfg.Prefix + SchedulePath(name) }

// Process is a live process that has a schedule.
type Process struct {
	Node       string `json:"node"`
	Expression string `json:"expression"`
	Error      string `json:"error,omitempty"` // why the process can't run the job

	created int64
}

var (
	// ErrScheduleState means that the state of a schedule doesn't allow an operation. The error has the reason.
	ErrScheduleState = errors.New("can't")
	// ErrLockLost means that the lock under which a schedule was to be updated is gone.
	ErrLockLost = errors.New("the schedule's lock is lost")
)

// listProcesses returns the processes of the schedule name, or of all if name is empty, with the newest last. known is
// false if the store denies access to them.
func (c *Client) listProcesses(ctx context.Context, name string) (byName map[string][]Process, known bool, err error) {
	byName = map[string][]Process{}
	err = c.listRange(ctx, lease.Range{Below: kindPrefix(processesRoot, name), Few: true}, func(r cluster.Record) {
		p := Process{created: r.Created}
		if name, _, _ := strings.Cut(strings.TrimPrefix(r.Path, processesRoot), "/"); json.Unmarshal(r.Value, &p) == nil {
			byName[name] = append(byName[name], p)
		}
	})
	if errors.Is(err, cluster.ErrRefused) { // a role may be older than these keys
		return nil, false, nil
	} else if err != nil {
		return nil, false, fmt.Errorf("read the processes of schedules: %w", err)
	}
	for _, processes := range byName {
		slices.SortFunc(processes, func(a, b Process) int { return cmp.Compare(a.created, b.created) })
	}
	return byName, true, nil
}

// ReadSchedule returns the record of a schedule, which may be missing, and its processes with the newest last.
func (c *Client) ReadSchedule(ctx context.Context, name string) (*ScheduleRecord, []Process, error) {
	processes, _, err := c.listProcesses(ctx, name)
	if err != nil {
		return nil, nil, err
	}
	s, err := c.readRecord(ctx, name)
	return s, processes[name], err
}

func (c *Client) readRecord(ctx context.Context, name string) (*ScheduleRecord, error) {
	records, err := c.readPaths(ctx, SchedulePath(name))
	if err != nil {
		return nil, fmt.Errorf("read schedule %s: %w", name, err)
	}
	return decodeSchedule(records[0]), nil
}

// ScheduleChange modifies the record of a schedule in memory. It is called again after a concurrent write.
type ScheduleChange func(s *ScheduleRecord, processes []Process) error

// UpdateSchedule applies change to the record of a schedule by compare-and-swap, and returns the record. It writes
// nothing if change fails or leaves the record as it is. Unless epoch is 0, the write is fenced by the lock with the
// schedule's name and that epoch. After an error the write may still commit, so change must be safe to repeat.
func (c *Client) UpdateSchedule(ctx context.Context, name string, epoch int64, change ScheduleChange) (*ScheduleRecord, error) {
	for {
		s, processes, err := c.ReadSchedule(ctx, name)
		if err != nil {
			return nil, err
		}
		op := cluster.Op{If: []cluster.Guard{{Path: SchedulePath(name), Rev: s.Rev}}, Path: SchedulePath(name)}
		before, _ := json.Marshal(s) // a record that can't be encoded differs from every other
		if err := change(s, processes); err != nil {
			return nil, err
		}
		if op.Value, err = json.Marshal(s); err != nil || bytes.Equal(op.Value, before) {
			return s, err
		}
		if epoch != 0 {
			lock, err := c.FindLock(ctx, name, epoch)
			if err != nil || lock.Path == "" {
				return nil, cmp.Or(err, ErrLockLost)
			}
			op.If = append(op.If, lock)
		}
		answer, err := c.commitWrites(ctx, op)
		if err != nil {
			return nil, fmt.Errorf("write schedule %s: %w", name, err)
		}
		if answer.Results[0].Done {
			s.Rev = answer.Rev
			return s, nil
		}
	}
}

// noScheduleError has the name of a schedule that doesn't exist. It matches cluster.ErrNoResource.
type noScheduleError string

func (e noScheduleError) Error() string { return fmt.Sprintf("no schedule %q", string(e)) }
func (noScheduleError) Unwrap() error   { return cluster.ErrNoResource }

// ScheduleNames returns the names of the schedules, in order.
func (c *Client) ScheduleNames(ctx context.Context) ([]string, error) {
	return c.listNames(ctx, schedulesRoot)
}

// PauseSchedule pauses or resumes a schedule, and reports whether that changed it. A run in progress continues. The
// times that pass during a pause never run.
func (c *Client) PauseSchedule(ctx context.Context, name string, paused bool) (changed bool, err error) {
	_, err = c.UpdateSchedule(ctx, name, 0, func(s *ScheduleRecord, processes []Process) error {
		if s.Since.IsZero() {
			return noScheduleError(name)
		}
		if changed = s.Paused != paused; !changed {
			return nil
		}
		now := time.Now().UTC().Truncate(time.Second)
		set, invalid := s.Times(processes)
		s.Miss(set, now, "the schedule was paused before the time was run")
		if invalid != nil { // the times can't be listed, but must not run
			s.Since = times.Later(s.Since, now)
		}
		if s.Paused = paused; paused {
			s.TriggeredAt = time.Time{}
		}
		return nil
	})
	return changed && err == nil, err
}

// TriggerSchedule asks the processes of a schedule for one run now, even if it is paused, and doesn't wait for the run.
// It fails with ErrScheduleState during a run and without a process, so that no run comes at an unexpected time.
// A job of drm exec --once-in has no process, and runs at its next call.
func (c *Client) TriggerSchedule(ctx context.Context, name string) error {
	report, err := c.Schedule(ctx, name)
	if err != nil {
		return err
	}
	switch {
	case report.last.Result == RunRunning:
		return fmt.Errorf("%w trigger schedule %s: it is already running on %s", ErrScheduleState, name, report.last.Node)
	case report.IsOnce():
		return c.triggerOnce(ctx, name)
	case len(report.Processes) == 0:
		return fmt.Errorf("%w trigger schedule %s: no process is waiting to run it; start drm exec --cron, or the program that calls Cron",
			ErrScheduleState, name)
	}
	return c.recordTrigger(ctx, name)
}

func (c *Client) recordTrigger(ctx context.Context, name string) error {
	_, err := c.UpdateSchedule(ctx, name, 0, func(s *ScheduleRecord, _ []Process) error {
		if s.Since.IsZero() {
			return noScheduleError(name)
		}
		s.TriggeredAt = cmp.Or(s.TriggeredAt, time.Now().UTC().Truncate(time.Millisecond))
		return nil
	})
	return err
}

// RemoveSchedule deletes the record of a schedule, and ends the current period of drm exec --once-in. It fails with
// ErrScheduleState during a run, and while a process has the schedule, which would create it again without its pause.
func (c *Client) RemoveSchedule(ctx context.Context, name string) error {
	report, err := c.Schedule(ctx, name)
	if err != nil {
		return err
	}
	if nodes := report.ListNodes(); len(nodes) > 0 {
		return fmt.Errorf("%w remove schedule %s: it would come back from its processes on %s; stop them first, or pause the schedule",
			ErrScheduleState, name, strings.Join(nodes, ", "))
	}
	if report.last.Result == RunRunning {
		return fmt.Errorf("%w remove schedule %s: it is running on %s; wait for the run to end", ErrScheduleState, name, report.last.Node)
	}
	ops := []cluster.Op{{Path: SchedulePath(name), Delete: true}}
	if report.IsOnce() {
		ops = append(ops, cluster.Op{Path: onceRoot + name, Delete: true})
	}
	if _, err := c.commitWrites(ctx, ops...); err != nil {
		return fmt.Errorf("remove schedule %s: %w", name, err)
	}
	return nil
}
