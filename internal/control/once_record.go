package control

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control/cron"
)

// listChosen returns the entries of the calls that were chosen, the newest first. It omits an entry whose time was
// ahead when a newer run started, so that a wrong time costs no run when the clocks reach it.
func (s *ScheduleRecord) listChosen() (chosen []Run) {
	var started time.Time // the earliest start among the newer entries
	for _, r := range s.Runs {
		if r.Result != RunMissed && (started.IsZero() || !isAhead(r.Due, started)) {
			chosen = append(chosen, r)
		}
		if !r.Started.IsZero() {
			started = times.Earlier(cmp.Or(started, r.Started), r.Started)
		}
	}
	return chosen
}

// findWrongClock describes a call whose time is ahead of now, or was ahead when the last run started. It returns "" if
// there is none.
func (s *ScheduleRecord) findWrongClock(now time.Time) string {
	for _, r := range s.listChosen() {
		if isAhead(r.Due, now) {
			return describeWrongClock(r, "this clock")
		}
	}
	if len(s.Runs) > 1 && !s.Runs[0].Started.IsZero() && isAhead(s.Runs[1].Due, s.Runs[0].Started) {
		return describeWrongClock(s.Runs[1], "the clock of "+s.Runs[0].Node)
	}
	return ""
}

func describeWrongClock(ahead Run, clock string) string {
	return fmt.Sprintf("%s has recorded the time %s, which is ahead of %s; check the clocks, or the job may run twice in a period",
		cmp.Or(ahead.Node, "a caller"), ahead.Due.UTC().Format(time.RFC3339), clock)
}

// adoptCall makes s the record of a job of drm exec --once-in.
func (s *ScheduleRecord) adoptCall(call Call) {
	s.Expression, s.Since = call.expression(), times.Earlier(cmp.Or(s.Since, call.Due), call.Due)
}

// ForgetCall removes the entry of a chosen call that is waiting, and the entries that say that its time was missed.
func (s *ScheduleRecord) ForgetCall(call Call) {
	s.Runs = slices.DeleteFunc(s.Runs, func(r Run) bool {
		return r.Result == RunWaiting && r.Due.Equal(call.Due) || r.Result == RunMissed && r.Times <= 1 && call.isNear(r.Due)
	})
}

// RecordCall makes entry that of a chosen call. Its Result is RunWaiting, RunRunning, RunSkipped or RunPaused.
func (s *ScheduleRecord) RecordCall(call Call, entry Run) {
	s.adoptCall(call)
	s.ForgetCall(call)
	entry.Due, entry.Node = call.Due, call.Node
	switch {
	case entry.Result == RunWaiting:
		s.addEntry(entry)
	case entry.Result == RunRunning:
		if isAhead(s.LastSuccess, entry.Started) { // it would hide the age of every later success
			s.LastSuccess = time.Time{}
		}
		s.BeginRun(entry)
	case s.findEntry(func(r Run) bool { return r.Result == entry.Result && r.Due.Equal(call.Due) }) == nil:
		s.Skip(cron.Span{First: call.Due, Last: call.Due, Count: 1}, entry)
	}
}

// MissCall records why a call has not run, unless its time has an entry. The entry excludes no other call. Calls
// arrive in any order after an outage, so it goes behind the entries of later times.
func (s *ScheduleRecord) MissCall(call Call, now time.Time, reason string) {
	covers := func(r Run) bool {
		return call.isNear(r.Due) || r.Times > 1 && (call.isNear(r.First) || call.Due.After(r.First) && call.Due.Before(r.Due))
	}
	if s.findEntry(covers) != nil {
		return
	}
	s.adoptCall(call)
	i := slices.IndexFunc(s.Runs, func(r Run) bool { return r.Due.Before(call.Due) || isAhead(r.Due, now) })
	if i < 0 {
		i = len(s.Runs)
	}
	s.Runs = slices.Insert(s.Runs, i, Run{Due: call.Due, First: call.Due, Times: 1, Node: call.Node, Result: RunMissed, Error: reason})
	s.trimHistory()
}

// HasRunSince reports whether a run in the period of call has begun after the run with the given epoch.
func (s *ScheduleRecord) HasRunSince(call Call, epoch int64) bool {
	return s.findEntry(func(r Run) bool { return r.Epoch > epoch && call.isNear(r.Due) }) != nil
}
