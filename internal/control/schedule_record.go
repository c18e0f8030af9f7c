package control

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control/cron"
)

// RunResult is the state of a scheduled run, or the reason why a scheduled time has no run.
type RunResult string

// The states of a run.
const (
	RunRunning     RunResult = "running"
	RunSucceeded   RunResult = "succeeded"
	RunFailed      RunResult = "failed"
	RunInterrupted RunResult = "interrupted" // stopped by a shutdown, a crash or the loss of the lock
	RunClaimed     RunResult = "claimed"     // in the marker of drm exec --once-in
)

// The reasons why a time has no run.
const (
	RunSkipped RunResult = "skipped" // it would have begun too late
	RunMissed  RunResult = "missed"  // a later time or an edit came before any process could run it
	RunPaused  RunResult = "paused"  // the schedule was paused
	RunWaiting RunResult = "waiting" // the chosen call of drm exec --once-in has not got the lock
)

// keptRuns is the number of entries in the history of a schedule.
const keptRuns = 20

// Run is an entry in the history of a schedule: one run, or consecutive times that have no run for the same reason.
type Run struct {
	// Due is the scheduled time, or the newest of several. For a triggered run, it is the time at which that began.
	// For drm exec --once-in, it is Call.Due.
	Due    time.Time `json:"due,omitzero"`
	Node   string    `json:"node,omitempty"`
	Epoch  int64     `json:"epoch,string,omitempty"` // of the run's lock
	Result RunResult `json:"result,omitempty"`
	Error  string    `json:"error,omitempty"`

	Started   time.Time `json:"started,omitzero"` // zero in the records of release 0.3
	Ended     time.Time `json:"ended,omitzero"`   // zero if the run's process has not recorded a result
	ExitCode  *int      `json:"exit_code,omitempty"`
	Triggered bool      `json:"triggered,omitempty"` // an operator has asked for the run

	// Times is the number of times without a run, up to cron.MaxCounted, and First is the oldest of them.
	Times int       `json:"times,omitempty"`
	First time.Time `json:"first,omitzero"`
}

// HasBegun reports whether the entry is a run, and not a time without one.
func (r Run) HasBegun() bool {
	return r.Result != RunSkipped && r.Result != RunMissed && r.Result != RunPaused && r.Result != RunWaiting
}

// HasFailed reports whether the entry is a run that has ended without success.
func (r Run) HasFailed() bool { return r.Result == RunFailed || r.Result == RunInterrupted }

// Outcome returns the result, followed by the error if there is one.
func (r Run) Outcome() string { return strings.TrimSuffix(string(r.Result)+": "+r.Error, ": ") }

// LastRun is a schedule's newest run, as drm get locks shows it, and the value of a marker of --once-in. Before the
// first run, Due is the time of the first start.
type LastRun struct {
	Expression string `json:"expression"`
	Run
}

// ScheduleRecord is the value of the key schedules/<name>. Its methods only change the value in memory; see
// Client.UpdateSchedule.
type ScheduleRecord struct {
	Expression string `json:"expression"`
	// Since is when the expression was first seen. It is zero if the record is missing or unreadable.
	Since time.Time `json:"since,omitzero"`
	Runs  []Run     `json:"runs,omitempty"` // the newest first

	Paused      bool      `json:"paused,omitempty"`
	TriggeredAt time.Time `json:"triggered_at,omitzero"` // set until a run begins
	// LastSuccess and Failures outlast the entries in Runs.
	LastSuccess time.Time `json:"last_success,omitzero"`
	Failures    int64     `json:"failures,omitempty"`
	// MarkerLease is the lease of the newest marker of drm exec --once-in.
	MarkerLease int64 `json:"marker_lease,string,omitempty"`

	Rev int64 `json:"-"` // 0 if the record is missing
}

// decodeSchedule decodes the record of a schedule, which may be missing or unreadable.
func decodeSchedule(r cluster.Record) *ScheduleRecord {
	s := &ScheduleRecord{}
	if json.Unmarshal(r.Value, s) != nil {
		s = &ScheduleRecord{}
	} else if s.Since.IsZero() {
		s.adoptLastRun(r.Value)
	}
	if !r.Deleted {
		s.Rev = r.Rev
	}
	return s
}

// lastRun returns the run in progress, or else the newest entry.
func (s *ScheduleRecord) lastRun() LastRun {
	switch running := s.Running(); {
	case running != nil:
		return LastRun{s.Expression, *running}
	case len(s.Runs) > 0:
		return LastRun{s.Expression, s.Runs[0]}
	}
	return LastRun{s.Expression, Run{Due: s.Since}}
}

// Running returns the entry of the run that has no result yet, or nil.
func (s *ScheduleRecord) Running() *Run {
	return s.findEntry(func(r Run) bool { return r.Result == RunRunning })
}

// FindNewestRun returns the newest run that has begun, or the zero Run.
func (s *ScheduleRecord) FindNewestRun() Run { return *cmp.Or(s.findEntry(Run.HasBegun), &Run{}) }

// findEntry returns the newest entry that matches, or nil.
func (s *ScheduleRecord) findEntry(matches func(Run) bool) *Run {
	if i := slices.IndexFunc(s.Runs, matches); i >= 0 {
		return &s.Runs[i]
	}
	return nil
}

// Covered returns the time up to which every scheduled time has an entry, or had one. Only later times may run.
func (s *ScheduleRecord) Covered() time.Time {
	covered := s.Since
	for _, r := range s.Runs {
		covered = times.Later(covered, r.Due)
	}
	return covered
}

// Times returns the times of the schedule: those of its processes' expressions or, without a process, those of the
// recorded one. It omits an expression that is invalid here, as without a time zone database, and returns its error.
func (s *ScheduleRecord) Times(processes []Process) (set cron.Set, err error) {
	var expressions []string
	for _, p := range processes {
		expressions = append(expressions, p.Expression)
	}
	if expressions == nil && s.Expression != "" && !strings.HasPrefix(s.Expression, oncePrefix) {
		expressions = []string{s.Expression}
	}
	for _, text := range slices.Compact(slices.Sorted(slices.Values(expressions))) {
		if e, invalid := cron.Parse(text); invalid == nil {
			set = append(set, e)
		} else {
			err = invalid
		}
	}
	return set, err
}

// Warning describes a record that is unreadable or far ahead of now, and is otherwise empty. key is the record's.
func (s *ScheduleRecord) Warning(key string, now time.Time) string {
	switch covered := s.Covered(); {
	case s.Rev != 0 && covered.IsZero():
		return "the record " + key + " is unreadable; the schedule starts again without a run"
	case strings.HasPrefix(s.Expression, oncePrefix):
		return s.findWrongClock(now)
	case isAhead(covered, now):
		return fmt.Sprintf("the record is ahead of this clock, so nothing runs until after %s; check the clocks, then delete the key %s",
			covered.Format(time.RFC3339), key)
	}
	return ""
}

// isAhead reports whether t is later than now by more than clocks may differ.
func isAhead(t, now time.Time) bool { return t.Sub(now) > clockTolerance }

// addEntry puts an entry at the front of the history.
func (s *ScheduleRecord) addEntry(entry Run) {
	s.Runs = slices.Insert(s.Runs, 0, entry)
	s.trimHistory()
}

// trimHistory drops the oldest entry if there are too many. The newest run and the newest failure stay, however many
// entries follow them.
func (s *ScheduleRecord) trimHistory() {
	if len(s.Runs) <= keptRuns {
		return
	}
	oldest := len(s.Runs) - 1
	for oldest == slices.IndexFunc(s.Runs, Run.HasBegun) || oldest == slices.IndexFunc(s.Runs, Run.HasFailed) {
		oldest--
	}
	s.Runs = slices.Delete(s.Runs, oldest, oldest+1)
}

// Skip records that the times in span have no run, with the Result, Error and Node of why. It extends the newest entry
// if that has the same result and, for missed times, the same reason.
func (s *ScheduleRecord) Skip(span cron.Span, why Run) {
	if span.Count == 0 {
		return
	}
	why.First, why.Due, why.Times = span.First.UTC(), span.Last.UTC(), span.Count
	if len(s.Runs) > 0 && s.Runs[0].Result == why.Result && s.Runs[0].Times > 0 && (why.Result != RunMissed || s.Runs[0].Error == why.Error) {
		why.First, why.Due = times.Earlier(why.First, s.Runs[0].First), times.Later(why.Due, s.Runs[0].Due)
		why.Times = min(s.Runs[0].Times+why.Times, cron.MaxCounted)
		s.Runs = s.Runs[1:]
	}
	s.addEntry(why)
}

// Miss records that the times of set up to until have no run, because of reason or because the schedule is paused. It
// returns those that are not due to a pause.
func (s *ScheduleRecord) Miss(set cron.Set, until time.Time, reason string) cron.Span {
	span := set.FindSpan(s.Covered(), until)
	if s.Paused {
		s.Skip(span, Run{Result: RunPaused})
		return cron.Span{}
	}
	s.Skip(span, Run{Result: RunMissed, Error: reason})
	return span
}

// BeginRun records the start of a run, which also satisfies a trigger.
func (s *ScheduleRecord) BeginRun(run Run) {
	run.Result, s.TriggeredAt = RunRunning, time.Time{}
	s.addEntry(run)
}

// EndRun records the result of the run with the epoch of ended. A process that could not reach etcd may call it after
// another has called Interrupt.
func (s *ScheduleRecord) EndRun(ended Run) {
	entry := s.findEntry(func(r Run) bool { return r.Epoch == ended.Epoch && r.HasBegun() })
	switch newest := s.findEntry(Run.HasBegun); {
	case entry != nil:
		if entry.Result == RunRunning || !ended.HasFailed() {
			s.countResult(ended)
		}
		*entry = ended
	case !s.Since.IsZero() && (newest == nil || newest.Epoch < ended.Epoch): // as when the record was deleted during the run
		s.addEntry(ended)
		s.countResult(ended)
	}
}

// Interrupt ends the run in progress, whose lock is gone, and returns it. It returns nil if there is none.
func (s *ScheduleRecord) Interrupt() *Run {
	running := s.Running()
	if running == nil {
		return nil
	}
	running.Result, running.Error = RunInterrupted, "its process died or lost the lock before it recorded a result"
	s.Failures++
	return new(*running)
}

// Withdraw undoes BeginRun for a run that was not started, so that another process runs its time. It reports false if
// the time would not be due again.
func (s *ScheduleRecord) Withdraw(run Run) bool {
	if len(s.Runs) == 0 || s.Runs[0].Epoch != run.Epoch {
		return s.findEntry(func(r Run) bool { return r.Epoch == run.Epoch }) == nil // an earlier request has withdrawn it
	}
	if run.Triggered || !run.Due.After(s.Since) {
		return false
	}
	s.Runs = s.Runs[1:]
	return true
}

func (s *ScheduleRecord) countResult(run Run) {
	switch {
	case run.HasFailed():
		s.Failures++
	case run.Result == RunSucceeded:
		s.LastSuccess = times.Later(s.LastSuccess, run.Ended)
	}
}
