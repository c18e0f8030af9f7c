package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
)

// selectsLocks reports whether the argument of drm get refers to locks. A resource kind of the same name takes
// precedence.
func (c *getCommand) selectsLocks(ctx context.Context) (bool, error) {
	if c.kind != "lock" && c.kind != "locks" {
		return false, nil
	}
	exists, err := c.control.HasKind(ctx, c.kind)
	return !exists && err == nil, err
}

// getLocks prints the named lock, or all locks if name is empty.
func (c *getCommand) getLocks(ctx context.Context, name string, watch bool) error {
	if watch || c.states != nil || c.labels != nil {
		return withExitCode(exitUsage, errors.New("--watch, --state and --label are for resources, not for locks"))
	}
	locks, err := c.control.LockReports(ctx, c.prefix)
	if err != nil {
		return err
	}
	locks = slices.DeleteFunc(locks, func(l control.LockReport) bool { return name != "" && l.Name != name })
	if len(locks) == 0 && name != "" {
		return fmt.Errorf("lock %s is not held", name)
	}
	if c.output == "json" {
		return printJSON(c.stdout, locks)
	}
	_, err = c.stdout.Write(c.formatLocks(locks))
	return err
}

// appendLocks prints the locks and schedules, if there are any, below the table of all resources.
func (c *getCommand) appendLocks(ctx context.Context) error {
	if c.kind != "" || c.output == "json" || c.states != nil || c.labels != nil {
		return nil
	}
	locks, err := c.control.LockReports(ctx, c.prefix)
	switch {
	case errors.Is(err, cluster.ErrRefused): // the role may only read resources
		return nil
	case len(locks) == 0:
		return err
	}
	_, err = fmt.Fprintf(c.stdout, "\n%s", c.formatLocks(locks))
	return err
}

// formatLocks returns a table of the held locks and a table of the schedules.
func (c *getCommand) formatLocks(locks []control.LockReport) []byte {
	held, schedules := lockRows(locks), scheduleRows(locks)
	switch {
	case len(schedules) == 1:
		return c.formatTable(held)
	case len(held) == 1:
		return c.formatWrappedTable(schedules)
	}
	return fmt.Appendf(nil, "%s\n%s", c.formatTable(held), c.formatWrappedTable(schedules))
}

// scheduleRows returns a table of the schedules among locks, with the last run of each.
func scheduleRows(locks []control.LockReport) [][]string {
	rows := [][]string{{"SCHEDULE", "EXPRESSION", "LAST-RUN", "NODE", "RESULT"}}
	for _, l := range locks {
		s := l.Schedule
		if s == nil {
			continue
		}
		due, result := "", "no run yet"
		if s.Result != "" {
			due, result = s.Due.Format(time.RFC3339), strings.TrimSuffix(string(s.Result)+": "+s.Error, ": ")
		}
		rows = append(rows, []string{l.Name, s.Expression, due, s.Node, cmp.Or(l.Warning, result)})
	}
	return rows
}

// maxShownWaiters is the number of waiters that a row lists by name.
const maxShownWaiters = 5

// lockRows returns a table of the held locks, with holder and waiters.
func lockRows(locks []control.LockReport) [][]string {
	rows := [][]string{{"LOCK", "HOLDER", "ASKED", "WAITERS"}}
	for _, l := range locks {
		if l.Holder == nil {
			continue
		}
		var waiters []string
		for _, w := range l.Waiters[:min(len(l.Waiters), maxShownWaiters)] {
			waiters = append(waiters, w.Node)
		}
		if more := len(l.Waiters) - maxShownWaiters; more > 0 {
			waiters = append(waiters, fmt.Sprintf("and %d more", more))
		}
		asked := ""
		if !l.Holder.Asked.IsZero() {
			asked = formatAgo(l.Holder.Asked)
		}
		rows = append(rows, []string{l.Name, l.Holder.Node, asked, strings.Join(waiters, ", ")})
	}
	return rows
}
