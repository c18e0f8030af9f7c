package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/control"
)

// isSchedule reports whether an argument refers to schedules. Its ID may be empty. A resource of the same name takes
// precedence; if that hides a schedule, hidden says how to name the schedule.
func (o *operator) isSchedule(ctx context.Context, key cluster.Key) (is bool, hidden string, err error) {
	other := map[string]string{"schedule": "schedules", "schedules": "schedule"}[key.Kind]
	if is, err = o.isPseudoKind(ctx, key.Kind, "schedule"); is || err != nil || other == "" || key.ID == "" {
		return is, "", err
	}
	if _, err := o.control.Schedule(ctx, key.ID); errors.Is(err, cluster.ErrNoResource) || errors.Is(err, cluster.ErrRefused) {
		return false, "", nil
	} else if err != nil {
		return false, "", err
	}
	stored, err := o.control.StoredKeys(ctx, key)
	if len(stored) == 0 || stored[0].Path != cluster.ResourcePath(key) {
		return err == nil, "", err
	}
	return false, fmt.Sprintf("%s is a resource; for the scheduled job of that name, write %s/%s", key, other, key.ID), nil
}

// isPseudoKind reports whether kind is word or its plural, and no resource has that kind.
func (o *operator) isPseudoKind(ctx context.Context, kind, word string) (bool, error) {
	if kind != word && kind != word+"s" {
		return false, nil
	}
	exists, err := o.control.HasKind(ctx, kind)
	return !exists && err == nil, err
}

// dispatchKey returns a function that calls forSchedule for an argument schedule/NAME, and forResource for any other.
// If a resource hides a schedule, the function then returns the result of onHidden.
func (o *operator) dispatchKey(
	forResource, forSchedule func(context.Context, cluster.Key) error, onHidden func(advice string) error,
) func(context.Context, cluster.Key) error {
	return func(ctx context.Context, key cluster.Key) error {
		isSchedule, hidden, err := o.isSchedule(ctx, key)
		switch {
		case err != nil:
			return err
		case isSchedule:
			return o.suggestSchedule(ctx, key.ID, forSchedule(ctx, key))
		}
		if err := forResource(ctx, key); err != nil || hidden == "" {
			return err
		}
		return onHidden(hidden)
	}
}

// warnOfHidden is the onHidden of a command that succeeds although a resource hides a schedule.
func (o *operator) warnOfHidden(advice string) error {
	o.warn(advice)
	return nil
}

// suggestSchedule adds a similar name to the error about a schedule that doesn't exist. It returns other errors
// unchanged.
func (o *operator) suggestSchedule(ctx context.Context, name string, err error) error {
	if !errors.Is(err, cluster.ErrNoResource) {
		return err
	}
	if o.scheduleNames == nil {
		names, _ := o.control.ScheduleNames(ctx) // the suggestion is optional
		o.scheduleNames = &names
	}
	others := slices.DeleteFunc(slices.Clone(o.takeCandidates(*o.scheduleNames)), func(n string) bool { return n == name }) // removed since
	return fmt.Errorf("%w%s", err, didYouMean(name, others))
}

func (o *operator) triggerSchedule(ctx context.Context, key cluster.Key) error {
	if err := o.control.TriggerSchedule(ctx, key.ID); err != nil {
		return o.suggestSchedule(ctx, key.ID, err)
	}
	next := "see drm describe " + key.String()
	if s, _ := o.control.Schedule(ctx, key.ID); s.IsOnce() { // the advice is optional
		next = "it runs at the next call of drm exec --once-in, so run its crontab line now"
	}
	_, err := fmt.Fprintf(o.stdout, "%s is triggered; %s\n", key, next)
	return err
}

func (o *operator) removeSchedule(ctx context.Context, key cluster.Key) error {
	if err := o.control.RemoveSchedule(ctx, key.ID); err != nil {
		return err
	}
	_, err := fmt.Fprintf(o.stdout, "%s is removed\n", key)
	return err
}

// getSchedules prints the named schedule, or all schedules if name is empty.
func (c *getCommand) getSchedules(ctx context.Context, name string, watch bool) error {
	if watch || c.labels != nil {
		return withExitCode(exitUsage, errors.New("--watch and --label are for resources, not for schedules"))
	}
	var schedules []control.Schedule
	var err error
	if name == "" {
		schedules, err = c.control.Schedules(ctx)
	} else {
		schedules = make([]control.Schedule, 1)
		schedules[0], err = c.control.Schedule(ctx, name)
	}
	if err != nil {
		return c.suggestSchedule(ctx, name, err)
	}
	if len(schedules) == 0 {
		c.warn("no schedules found; start one with drm exec NAME --cron EXPRESSION -- COMMAND")
	}
	c.warn(c.filter.Warnings()...)
	if schedules = c.filterSchedules(schedules); c.output == "json" {
		return printJSON(c.stdout, schedules)
	}
	_, err = c.stdout.Write(c.formatWrappedTable(scheduleRows(schedules)))
	return err
}

// filterSchedules returns the schedules whose phase --state selects.
func (c *getCommand) filterSchedules(all []control.Schedule) []control.Schedule {
	return slices.DeleteFunc(all, func(s control.Schedule) bool { return !c.filter.MatchSchedule(&s) })
}

// scheduleRows returns a table of schedules, with the last run of each and its problems.
func scheduleRows(schedules []control.Schedule) [][]string {
	rows := [][]string{{"SCHEDULE", "EXPRESSION", "PHASE", "NEXT", "PROCESSES", "LAST-RUN", "NODE", "RESULT"}}
	for _, s := range schedules {
		run, result := control.Run{}, "no run yet"
		if last := s.FindLastRun(); last != nil {
			run, result = last.Run, last.Outcome()
		}
		reasons := s.Reasons
		if run.HasFailed() && slices.Contains(s.Problems, control.ProblemFailed) { // the first reason would repeat the result
			reasons = reasons[1:]
		}
		rows = append(rows, []string{
			s.Name, s.Expression, string(s.Phase), formatUTC(s.Next), abridgeNames(s.ListNodes()), formatUTC(run.Due), run.Node,
			strings.Join(append([]string{result}, reasons...), "; "),
		})
	}
	return rows
}

// formatUTC returns t in RFC 3339, or "" for the zero time.
func formatUTC(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339)
}

// describeSchedule prints the whole report of a schedule.
func (o *operator) describeSchedule(ctx context.Context, key cluster.Key) error {
	s, err := o.control.Schedule(ctx, key.ID)
	if err != nil {
		return err
	}
	if o.output == "json" {
		return printJSON(o.stdout, s)
	}
	var processes []string
	for _, p := range s.Processes {
		processes = append(processes, strings.TrimSuffix(p.Node+" ("+cmp.Or(p.Error, p.Expression)+")", " ("+s.Expression+")"))
	}
	lastFailure := ""
	if run := s.FindLastFailure(); run != nil {
		lastFailure = fmt.Sprintf("%s on %s: %s", formatUTC(run.Due), run.Node, cmp.Or(run.Error, string(run.Result)))
	}
	var out bytes.Buffer
	for _, line := range [][2]string{
		{"Schedule", s.Name},
		{"Expression", s.Expression},
		{"Phase", string(s.Phase)},
		{"Reason", s.Reason},
		{"Next", formatUTC(s.Next)},
		{"Triggered", formatUTC(s.TriggeredAt)},
		{"Processes", cmp.Or(strings.Join(processes, ", "), "none")},
		{"Last success", cmp.Or(formatUTC(s.LastSuccess), "none")},
		{"Last failure", lastFailure},
		{"Failures", formatInt(s.Failures)},
	} {
		if line[1] != "" {
			fmt.Fprintf(&out, "%-14s%s\n", line[0]+":", terminal.Sanitize(line[1]))
		}
	}
	if len(s.Runs) > 0 {
		fmt.Fprintf(&out, "\n%s", o.formatWrappedTable(runRows(s.Runs)))
	}
	_, err = out.WriteTo(o.stdout)
	return err
}

// runRows returns a table of the history of a schedule.
func runRows(runs []control.RunReport) [][]string {
	rows := [][]string{{"DUE", "NODE", "STARTED", "DURATION", "EXIT", "RESULT"}}
	for _, run := range runs {
		due, duration, exit, result := formatUTC(run.Due), "", "", run.Outcome()
		if run.Triggered {
			due = "triggered"
		}
		if run.DurationMS != nil {
			duration = run.Duration().String()
		}
		if run.ExitCode != nil {
			exit = strconv.Itoa(*run.ExitCode)
		}
		if run.Times > 1 {
			result += fmt.Sprintf(" (%d times from %s)", run.Times, formatUTC(run.First))
		}
		rows = append(rows, []string{due, run.Node, formatUTC(run.Started), duration, exit, result})
	}
	return rows
}
