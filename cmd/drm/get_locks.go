package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
)

// getLocks prints the named lock, or all locks if name is empty.
func (c *getCommand) getLocks(ctx context.Context, name string, watch bool) error {
	if watch || c.states != nil || c.labels != nil {
		return withExitCode(exitUsage, errors.New("--watch, --state and --label are for resources, not for locks"))
	}
	locks, schedules, err := c.control.ListLocksAndSchedules(ctx)
	if err != nil {
		return err
	}
	if name != "" {
		locks = slices.DeleteFunc(locks, func(l control.Lock) bool { return l.Name != name })
		schedules = slices.DeleteFunc(schedules, func(s control.Schedule) bool { return s.Name != name })
		if len(locks)+len(schedules) == 0 {
			return fmt.Errorf("lock %s is not held", name)
		}
	}
	if c.output == "json" {
		return printJSON(c.stdout, control.JoinLocks(locks, schedules))
	}
	_, err = c.stdout.Write(c.formatLocks(locks, schedules))
	return err
}

// appendLocks prints the locks and schedules, if there are any, below the table of all resources. With --state, it
// prints the schedules in those phases.
func (c *getCommand) appendLocks(ctx context.Context) error {
	if c.kind != "" || c.output == "json" || c.labels != nil || c.searchText != "" {
		return nil
	}
	locks, schedules, err := c.control.ListLocksAndSchedules(ctx)
	if c.states != nil {
		locks, schedules = nil, c.filterSchedules(schedules)
	}
	switch {
	case errors.Is(err, cluster.ErrRefused): // the role may only read resources
		return nil
	case err != nil || len(locks)+len(schedules) == 0:
		return err
	}
	_, err = fmt.Fprintf(c.stdout, "\n%s", c.formatLocks(locks, schedules))
	return err
}

// formatLocks returns a table of the held locks and a table of the schedules.
func (c *getCommand) formatLocks(locks []control.Lock, schedules []control.Schedule) []byte {
	switch {
	case len(schedules) == 0:
		return c.formatTable(lockRows(locks))
	case len(locks) == 0:
		return c.formatWrappedTable(scheduleRows(schedules))
	}
	return fmt.Appendf(nil, "%s\n%s", c.formatTable(lockRows(locks)), c.formatWrappedTable(scheduleRows(schedules)))
}

// abridgeNames lists the first five names, and counts the others.
func abridgeNames(names []string) string {
	const shown = 5
	if len(names) > shown {
		names = append(names[:shown:shown], fmt.Sprintf("and %d more", len(names)-shown))
	}
	return strings.Join(names, ", ")
}

// lockRows returns a table of the held locks, with holder and waiters.
func lockRows(locks []control.Lock) [][]string {
	rows := [][]string{{"LOCK", "HOLDER", "ASKED", "WAITERS"}}
	for _, l := range locks {
		var waiters []string
		for _, w := range l.Waiters {
			waiters = append(waiters, w.Node)
		}
		asked := ""
		if !l.Holder.Asked.IsZero() {
			asked = formatAgo(l.Holder.Asked)
		}
		rows = append(rows, []string{l.Name, l.Holder.Node, asked, abridgeNames(waiters)})
	}
	return rows
}
