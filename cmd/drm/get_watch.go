package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/term"
)

// stateRemoved is that of a resource which was shown and is no more, or is none of those asked for any more.
const stateRemoved = "removed"

// lookEvery is the least time between two comparisons of all rows.
const lookEvery = 500 * time.Millisecond

// follow shows resources, then each that changes, until the process is asked to end.
func (o *getting) follow(ctx context.Context, key cluster.Key) error {
	s, err := o.control.Snapshot(ctx)
	if err == nil && key.ID == "" {
		err = o.checkKind(s)
	} else if _, known := s.Resource(key); err == nil && !known {
		err = o.unknownResource(s, key)
	}
	if err != nil {
		return err
	}
	w := &follower{getting: o, key: key, shown: map[string]held{}}
	stale := false
	followed := o.control.Follow(ctx, cmp.Or(key.Kind, o.kind), func(m *control.Mirror) bool {
		if m.Stale && !stale {
			fmt.Fprintf(o.stderr, "drm: etcd has not answered for %v; the rows above may be out of date\n", control.StaleAfter)
		} else if stale && !m.Stale {
			fmt.Fprintln(o.stderr, "drm: etcd answers again")
		}
		stale = m.Stale
		if !stale && time.Since(w.looked) >= lookEvery {
			err = w.show(o.selectRows(m.Snapshot, m.Resources()))
			w.looked = time.Now()
		}
		return err == nil
	})
	if ctx.Err() != nil {
		return nil // it was asked to end
	}
	if err != nil {
		return err
	}
	return followed
}

// follower shows what has changed.
type follower struct {
	*getting
	key    cluster.Key // without an ID: all
	looked time.Time
	shown  map[string]held
	grid   term.Grid
}

func (w *follower) show(all []held) error {
	if w.looked.IsZero() {
		w.warn(w.filter.Warnings()...)
	}
	var changed []held
	there := map[string]bool{}
	for _, h := range all {
		if w.key.ID != "" && h.Key != w.key {
			continue
		}
		there[h.name()] = true
		if before, known := w.shown[h.name()]; !known || before.Differs(&h.Resource) {
			changed = append(changed, h)
		}
		w.shown[h.name()] = h
	}
	for name, h := range w.shown {
		if !there[name] {
			delete(w.shown, name)
			changed = append(changed, held{Resource: control.Resource{ResourceInfo: cluster.ResourceInfo{Key: h.Key, State: stateRemoved}, SpecRev: h.SpecRev}, Path: h.Path})
		}
	}
	return w.print(changed)
}

// print prints rows, or with JSON an object a line.
func (w *follower) print(changed []held) error {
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
	if w.looked.IsZero() {
		rows = append(rows, heldHeader)
	}
	for _, h := range changed {
		rows = append(rows, h.row())
	}
	_, err := w.stdout.Write(w.grid.Lay(rows, term.Width(w.stdout)))
	return err
}
