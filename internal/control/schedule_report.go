package control

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// Scheduled is the phase of a schedule that is waiting for its next time. A schedule may also be Running, Paused,
// Troubled or Unknown.
const Scheduled Phase = "scheduled"

// clockTolerance is how far the clocks of two machines may differ before a report calls a run overdue, or a record
// ahead.
const clockTolerance = time.Minute

// Problem is a reason why a schedule is troubled.
type Problem string

// The problems of a schedule.
const (
	ProblemFailed    Problem = "failed"     // the last run that has ended failed or was interrupted
	ProblemMissed    Problem = "missed"     // the newest time was skipped or missed
	ProblemOverdue   Problem = "overdue"    // a time or a trigger is over a minute old, and no run has begun
	ProblemNoProcess Problem = "no_process" // no live process has the schedule, or none can run it
	ProblemOverrun   Problem = "overrun"    // the run in progress has outlasted the next time
	ProblemRecord    Problem = "record"     // the record is unreadable, or ahead of the clock
)

// Problems lists every Problem.
var Problems = []Problem{ProblemFailed, ProblemMissed, ProblemOverdue, ProblemNoProcess, ProblemOverrun, ProblemRecord}

// Schedule is the report of one schedule.
type Schedule struct {
	Name       string    `json:"name"`
	Expression string    `json:"expression"` // of the newest process, if they differ
	Phase      Phase     `json:"phase"`
	Problems   []Problem `json:"problems"`         // empty unless the phase is Troubled
	Reason     string    `json:"reason,omitempty"` // the problems in words, with the remedy
	Reasons    []string  `json:"-"`                // the parts of Reason, in the order of Problems
	// Next is the oldest time that is still to be run, so it has passed if the run is overdue. It is zero while the
	// schedule is paused, and for drm exec --once-in.
	Next        time.Time   `json:"next,omitzero"`
	TriggeredAt time.Time   `json:"triggered_at,omitzero"` // set until the triggered run begins
	Processes   []Process   `json:"processes"`
	LastSuccess time.Time   `json:"last_success,omitzero"` // when that run ended
	Failures    int64       `json:"failures"`              // failed and interrupted runs that were ever recorded
	Runs        []RunReport `json:"runs"`                  // the newest first

	last    LastRun
	warning string
}

// RunReport is an entry in the history of a schedule, with its duration.
type RunReport struct {
	Run
	DurationMS *int64 `json:"duration_ms,omitempty"` // nil unless both the start and the end are known
}

// Duration returns how long the run took, or 0 if that is unknown.
func (r RunReport) Duration() time.Duration {
	if r.DurationMS == nil {
		return 0
	}
	return time.Duration(*r.DurationMS) * time.Millisecond
}

// FindLastRun returns the newest run that has begun, or nil.
func (s *Schedule) FindLastRun() *RunReport { return s.findRun(RunReport.HasBegun) }

// FindLastFailure returns the newest run that has failed or was interrupted, or nil.
func (s *Schedule) FindLastFailure() *RunReport { return s.findRun(RunReport.HasFailed) }

func (s *Schedule) findRun(matches func(RunReport) bool) *RunReport {
	if i := slices.IndexFunc(s.Runs, matches); i >= 0 {
		return &s.Runs[i]
	}
	return nil
}

// ListNodes returns the names of the schedule's processes.
func (s *Schedule) ListNodes() (nodes []string) {
	for _, p := range s.Processes {
		nodes = append(nodes, p.Node)
	}
	return nodes
}

// IsOnce reports whether the schedule is a job of drm exec --once-in.
func (s *Schedule) IsOnce() bool { return strings.HasPrefix(s.Expression, oncePrefix) }

// Schedules returns the reports of all schedules, sorted by name.
func (c *Client) Schedules(ctx context.Context) ([]Schedule, error) {
	return c.reportSchedules(ctx, "")
}

// Schedule returns the report of one schedule, or cluster.ErrNoResource.
func (c *Client) Schedule(ctx context.Context, name string) (Schedule, error) {
	if cluster.CheckID(name) != nil {
		return Schedule{}, noScheduleError(name)
	}
	reports, err := c.reportSchedules(ctx, name)
	if len(reports) == 0 {
		return Schedule{}, cmp.Or[error](err, noScheduleError(name))
	}
	return reports[0], nil
}

// reportSchedules returns the report of the schedule only, or of all if only is empty.
func (c *Client) reportSchedules(ctx context.Context, only string) ([]Schedule, error) {
	records := map[string]*ScheduleRecord{}
	for _, root := range []string{onceRoot, schedulesRoot} { // a job with --once-in may have only its marker
		err := c.listRange(ctx, lease.Range{Below: root + only, Few: true}, func(r cluster.Record) {
			if name := strings.TrimPrefix(r.Path, root); only == "" || name == only {
				records[name] = decodeSchedule(r)
			}
		})
		if err != nil && (root == schedulesRoot || !errors.Is(err, cluster.ErrRefused)) {
			return nil, fmt.Errorf("read schedules: %w", err)
		}
	}
	reports := []Schedule{}
	if len(records) == 0 {
		return reports, nil
	}
	processes, known, err := c.listProcesses(ctx, only)
	if err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(records)) {
		record, err := c.confirmRunning(ctx, name, records[name])
		if err != nil {
			return nil, err
		}
		reports = append(reports, c.reportSchedule(name, record, processes[name], known))
	}
	return reports, nil
}

// confirmRunning returns s, in which a run whose lock is gone is interrupted, or a newer record.
func (c *Client) confirmRunning(ctx context.Context, name string, s *ScheduleRecord) (*ScheduleRecord, error) {
	running := s.Running()
	if running == nil {
		return s, nil
	}
	if lock, err := c.FindLock(ctx, name, running.Epoch); err != nil || lock.Path != "" {
		return s, err
	}
	again, err := c.readRecord(ctx, name)
	if err != nil || again.Rev > s.Rev { // the run has ended between the two reads
		return again, err
	}
	stored := s.Failures
	s.Interrupt()
	s.Failures = stored // the process may yet record a success, and a counter must not fall
	return s, nil
}

// reportSchedule joins the record of a schedule with its processes. allKnown is false if it may have others. This is
// the only place where the phase of a schedule is decided.
func (c *Client) reportSchedule(name string, record *ScheduleRecord, processes []Process, allKnown bool) Schedule {
	now := time.Now()
	s := Schedule{
		Name: name, Expression: record.Expression, Phase: Scheduled, Problems: []Problem{}, TriggeredAt: record.TriggeredAt,
		Processes: append([]Process{}, processes...), LastSuccess: record.LastSuccess, Failures: record.Failures, Runs: []RunReport{},
		last: record.lastRun(), warning: record.Warning(c.ScheduleKey(name), now),
	}
	if len(processes) > 0 {
		s.Expression = processes[len(processes)-1].Expression
	}
	for _, run := range record.Runs {
		entry := RunReport{Run: run}
		if !run.Started.IsZero() && !run.Ended.IsZero() {
			entry.DurationMS = new(max(run.Ended.Sub(run.Started), 0).Milliseconds())
		}
		s.Runs = append(s.Runs, entry)
	}
	if record.Paused {
		s.Phase = Paused
		return s
	}
	set, invalid := record.Times(processes[max(len(processes)-1, 0):]) // an older expression may be that of a killed process
	if !record.Since.IsZero() {
		s.Next = set.Next(record.Covered()).UTC()
	}
	s.setProblems(record, allKnown, now)
	alarm := c.Alarm()
	if alarm != "" {
		s.Reasons = append(s.Reasons, describeAlarm(alarm)+", so no run can begin, and no result can be recorded")
	}
	switch {
	case len(s.Problems) > 0:
		s.Phase = Troubled
	case alarm != "":
		s.Phase = Unknown
	case record.Running() != nil:
		s.Phase = Running
	case invalid != nil:
		s.Phase, s.Reasons = Unknown, []string{"the next time is unknown: " + invalid.Error()}
	}
	s.Reason = strings.Join(s.Reasons, "; ")
	return s
}

// setProblems sets Problems and Reasons.
func (s *Schedule) setProblems(record *ScheduleRecord, allKnown bool, now time.Time) {
	add := func(p Problem, format string, args ...any) {
		s.Problems, s.Reasons = append(s.Problems, p), append(s.Reasons, fmt.Sprintf(format, args...))
	}
	format := func(t time.Time) string { return t.UTC().Format(time.RFC3339) }
	if ended := record.findEntry(func(r Run) bool { return r.HasBegun() && r.Result != RunRunning }); ended != nil && ended.HasFailed() {
		add(ProblemFailed, "the run of %s %s", format(ended.Due), strings.Replace(ended.Outcome(), "interrupted", "was interrupted", 1))
	}
	running, next := record.Running(), s.Next
	if len(record.Runs) > 0 && (record.Runs[0].Result == RunSkipped || record.Runs[0].Result == RunMissed) {
		if newest := record.Runs[0]; running == nil {
			add(ProblemMissed, "the run of %s was %s", format(newest.Due), newest.Outcome())
		} else { // for drm exec --once-in, nothing else shows that the next time has come
			next = newest.First
		}
	}
	if len(record.Runs) > 0 && record.Runs[0].Result == RunWaiting && s.IsOnce() {
		next = record.Runs[0].Due
	}
	isLate := func(t time.Time, by time.Duration) bool { return !t.IsZero() && now.Sub(t) > by }
	switch {
	case running != nil && isLate(next, 0):
		add(ProblemOverrun, "the run of %s is still going on %s, past the time %s", format(running.Due), running.Node, format(next))
	case running != nil:
	case isLate(next, clockTolerance):
		add(ProblemOverdue, "the run of %s is overdue", format(next))
	case isLate(s.TriggeredAt, clockTolerance) && s.IsOnce():
		add(ProblemOverdue, "the run that was triggered at %s waits for a call of drm exec --once-in", format(s.TriggeredAt))
	case isLate(s.TriggeredAt, clockTolerance):
		add(ProblemOverdue, "the run that was triggered at %s is overdue", format(s.TriggeredAt))
	}
	if allKnown && len(s.Processes) == 0 && running == nil && !s.IsOnce() {
		add(ProblemNoProcess, "no process has the schedule; start one, or use drm remove schedule/%s", s.Name)
	}
	if len(s.Processes) > 0 && !slices.ContainsFunc(s.Processes, func(p Process) bool { return p.Error == "" }) {
		add(ProblemNoProcess, "no process can run the job; on %s: %s", s.Processes[0].Node, s.Processes[0].Error)
	}
	if s.warning != "" {
		add(ProblemRecord, "%s", s.warning)
	}
}
