package diagnose

import (
	"context"
	"fmt"
	"strings"

	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/control"
)

// maxSchedulesNamed bounds the schedules that get a finding of their own, and the paused ones that are named.
const maxSchedulesNamed = 10

// checkSchedules records a warning for each troubled schedule, and one finding for the others. It reports whether the
// cluster has any schedule.
func (d *doctor) checkSchedules(ctx context.Context) (hasSchedules bool) {
	schedules, err := d.etcd.Schedules(ctx)
	if err != nil {
		d.addFinding("schedules", Unknown, "", "%v", err)
		return false
	}
	var troubled, unknown []control.Schedule
	var paused []string
	for _, s := range schedules {
		switch s.Phase {
		case control.Troubled:
			troubled = append(troubled, s)
		case control.Unknown:
			unknown = append(unknown, s)
		case control.Paused:
			paused = append(paused, s.Name)
		default:
		}
	}
	d.addScheduleFindings(Warning, troubled)
	d.addScheduleFindings(Unknown, unknown)
	switch others := len(schedules) - len(troubled) - len(unknown); {
	case len(schedules) == 0:
		d.addFinding("schedules", OK, "", "the cluster has no schedules")
	case others > 0:
		d.addFinding("schedules", OK, "", "%s without a problem%s", terminal.Count(others, "schedule"), formatPaused(paused))
	}
	return len(schedules) > 0
}

// addScheduleFindings records a finding for each of the first schedules, and one that counts the rest. All schedules
// must have the same phase.
func (d *doctor) addScheduleFindings(state Health, schedules []control.Schedule) {
	for i, s := range schedules {
		if i == maxSchedulesNamed {
			d.addFinding("schedules", state, fmt.Sprintf("drm get schedules --state %s lists all", s.Phase),
				"%s: %s", s.Phase, terminal.Count(len(schedules)-i, "more schedule"))
			return
		}
		d.addFinding("schedules", state, terminal.Sanitize(d.suggestRemedy(s)), "schedule %s: %s", s.Name, s.Reason)
	}
}

// suggestRemedy returns the remedy for a schedule that is troubled or unknown. Of several problems it takes the last,
// because the problems with past runs come first, and no run can be repeated until the others are solved.
func (d *doctor) suggestRemedy(s control.Schedule) string {
	if d.etcd.Alarm() != "" {
		return "end etcd's alarm first"
	}
	if len(s.Problems) == 0 {
		return "run this command with the version and the time zone database of the schedule's processes"
	}
	key := "schedule/" + s.Name
	repeat := "run drm trigger " + key
	if s.IsOnce() {
		repeat += " and then the job's crontab line"
	}
	switch s.Problems[len(s.Problems)-1] {
	case control.ProblemFailed:
		return "read the log of the run's process (drm describe " + key + " names it), fix the cause, and " + repeat
	case control.ProblemMissed:
		return "if the run is still needed, " + repeat
	case control.ProblemOverdue:
		if s.IsOnce() {
			return "unless drm get locks shows a caller that waits, " + repeat
		}
		return "check that the schedule's processes are alive and their clocks right, and that drm get locks shows no other holder"
	case control.ProblemOverrun:
		return "if the run hangs, send its process SIGTERM every second until it exits; otherwise give the schedule a longer interval"
	case control.ProblemNoProcess:
		if len(s.Processes) > 0 {
			return "restore the command on one of the machines; drm describe " + key + " lists them"
		}
		return "start drm exec --cron, or the program that calls Cron"
	default:
		return "compare the clocks of the machines, and see drm describe " + key
	}
}

// formatPaused returns the clause that names the paused schedules, or "" if there are none.
func formatPaused(names []string) string {
	if len(names) == 0 {
		return ""
	}
	clause := "; paused: " + strings.Join(names[:min(len(names), maxSchedulesNamed)], ", ")
	if more := len(names) - maxSchedulesNamed; more > 0 {
		clause += fmt.Sprintf(" and %d more", more)
	}
	return clause
}
