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

// asksForLocks reports whether the argument of drm get means locks. A kind of resource with that name takes precedence.
func (o *getting) asksForLocks(ctx context.Context) (bool, error) {
	if o.kind != "lock" && o.kind != "locks" {
		return false, nil
	}
	exists, err := o.control.HasKind(ctx, o.kind)
	return !exists && err == nil, err
}

// getLocks prints the lock name, or all locks if name is empty.
func (o *getting) getLocks(ctx context.Context, name string, watch bool) error {
	if watch || o.states != nil || o.labels != nil {
		return exits(exitUsage, errors.New("--watch, --state and --label are for resources, not for locks"))
	}
	locks, err := o.control.LockReports(ctx, o.prefix)
	if err != nil {
		return err
	}
	locks = slices.DeleteFunc(locks, func(l control.LockReport) bool { return name != "" && l.Name != name })
	if len(locks) == 0 && name != "" {
		return fmt.Errorf("nobody holds the lock %s", name)
	}
	if o.output == "json" {
		return printJSON(o.stdout, locks)
	}
	_, err = o.stdout.Write(o.formatLocks(locks))
	return err
}

// appendLocks prints the locks and schedules, if there are any, below the table of all resources.
func (o *getting) appendLocks(ctx context.Context) error {
	if o.kind != "" || o.output == "json" || o.states != nil || o.labels != nil {
		return nil
	}
	locks, err := o.control.LockReports(ctx, o.prefix)
	switch {
	case errors.Is(err, cluster.ErrRefused): // a role that may read resources only
		return nil
	case len(locks) == 0:
		return err
	}
	_, err = fmt.Fprintf(o.stdout, "\n%s", o.formatLocks(locks))
	return err
}

// formatLocks returns a table of the held locks and a table of the schedules.
func (o *getting) formatLocks(locks []control.LockReport) []byte {
	held, schedules := lockRows(locks), scheduleRows(locks)
	switch {
	case len(schedules) == 1:
		return o.table(held)
	case len(held) == 1:
		return o.prose(schedules)
	}
	return fmt.Appendf(nil, "%s\n%s", o.table(held), o.prose(schedules))
}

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

// shownWaiters is how many waiters a row names.
const shownWaiters = 5

func lockRows(locks []control.LockReport) [][]string {
	rows := [][]string{{"LOCK", "HOLDER", "ASKED", "WAITERS"}}
	for _, l := range locks {
		if l.Holder == nil {
			continue
		}
		var waiters []string
		for _, w := range l.Waiters[:min(len(l.Waiters), shownWaiters)] {
			waiters = append(waiters, w.Node)
		}
		if more := len(l.Waiters) - shownWaiters; more > 0 {
			waiters = append(waiters, fmt.Sprintf("and %d more", more))
		}
		asked := ""
		if !l.Holder.Asked.IsZero() {
			asked = ago(l.Holder.Asked)
		}
		rows = append(rows, []string{l.Name, l.Holder.Node, asked, strings.Join(waiters, ", ")})
	}
	return rows
}
