package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/control"
)

// stateRemoved is the state that --watch prints for a resource that was deleted or no longer matches the filters.
const stateRemoved = "removed"

// watchInterval is the minimum time between two comparisons of all rows.
const watchInterval = 500 * time.Millisecond

// watchResources prints the selected resources, and then each one that changes, until ctx ends.
func (c *getCommand) watchResources(ctx context.Context, key cluster.Key) error {
	s, err := c.control.Snapshot(ctx)
	if err == nil && key.ID == "" {
		err = c.checkKind(s)
	} else if _, known := s.Resource(key); err == nil && !known {
		err = c.unknownResourceError(s, key)
	}
	if err != nil {
		return err
	}
	w := &getWatcher{getCommand: c, key: key, shown: map[string]resourceRow{}}
	stale := false
	followed := c.control.Follow(ctx, cmp.Or(key.Kind, c.kind), func(m *control.Mirror) bool {
		if m.Stale && !stale {
			fmt.Fprintf(c.stderr, "drm: etcd has not responded for %v; the rows above may be out of date\n", control.StaleAfter)
		} else if stale && !m.Stale {
			fmt.Fprintln(c.stderr, "drm: etcd is responding again")
		}
		stale = m.Stale
		if !stale && time.Since(w.comparedAt) >= watchInterval {
			err = w.printChanges(c.selectRows(m.Snapshot, m.Resources()))
			w.comparedAt = time.Now()
		}
		return err == nil
	})
	if ctx.Err() != nil {
		return nil // an interrupt is the normal way to stop watching
	}
	if err != nil {
		return err
	}
	return followed
}

// getWatcher remembers the rows that drm get --watch has printed, in order to print only changes.
type getWatcher struct {
	*getCommand
	key        cluster.Key // an empty ID selects all resources
	comparedAt time.Time
	shown      map[string]resourceRow
	grid       terminal.Grid
}

// printChanges compares all with the rows printed so far, and prints those that are new, changed or removed.
func (w *getWatcher) printChanges(all []resourceRow) error {
	if w.comparedAt.IsZero() {
		w.warn(w.filter.Warnings()...)
	}
	var changed []resourceRow
	present := map[string]bool{}
	for _, h := range all {
		if w.key.ID != "" && h.Key != w.key {
			continue
		}
		present[h.name()] = true
		if before, known := w.shown[h.name()]; !known || before.Differs(&h.Resource) {
			changed = append(changed, h)
		}
		w.shown[h.name()] = h
	}
	for name, h := range w.shown {
		if !present[name] {
			delete(w.shown, name)
			changed = append(changed, resourceRow{Key: h.Key, State: stateRemoved, SpecRev: h.SpecRev, Path: h.Path})
		}
	}
	return w.printChangedRows(changed)
}

// printChangedRows prints table rows, with a header the first time, or one JSON object per line.
func (w *getWatcher) printChangedRows(changed []resourceRow) error {
	if w.output == "json" {
		for _, h := range changed {
			line, err := json.Marshal(h)
			if err != nil {
				return err
			}
			fmt.Fprintf(w.stdout, "%s\n", line)
		}
		return nil
	}
	var rows [][]string
	if w.comparedAt.IsZero() {
		rows = append(rows, resourceHeader)
	}
	for _, h := range changed {
		rows = append(rows, h.cells())
	}
	_, err := w.stdout.Write(w.grid.Format(rows, terminal.Width(w.stdout)))
	return err
}
