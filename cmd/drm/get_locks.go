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
	locks, err := o.control.Locks(ctx)
	if err != nil {
		return err
	}
	locks = slices.DeleteFunc(locks, func(l control.Lock) bool { return name != "" && l.Name != name })
	if len(locks) == 0 && name != "" {
		return fmt.Errorf("nobody holds the lock %s", name)
	}
	return o.print(locks, lockRows(locks))
}

// appendLocks prints a table of the locks below the table of all resources, if any lock is held.
func (o *getting) appendLocks(ctx context.Context) error {
	if o.kind != "" || o.output == "json" || o.states != nil || o.labels != nil {
		return nil
	}
	locks, err := o.control.Locks(ctx)
	switch {
	case errors.Is(err, cluster.ErrRefused): // a role that may read resources only
		return nil
	case len(locks) == 0:
		return err
	}
	_, err = fmt.Fprintf(o.stdout, "\n%s", o.table(lockRows(locks)))
	return err
}

// shownWaiters is how many waiters a row names.
const shownWaiters = 5

func lockRows(locks []control.Lock) [][]string {
	rows := [][]string{{"LOCK", "HOLDER", "ASKED", "WAITERS"}}
	for _, l := range locks {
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
