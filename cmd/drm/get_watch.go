package main

import (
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

// lookEvery is how often it is looked at the most what has changed: each look lists claims and what holders have noted.
const lookEvery = 500 * time.Millisecond

// silentAfter is how long etcd may be silent before a warning is printed. It reports progress every second.
const silentAfter = 5 * time.Second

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
	silent := time.AfterFunc(silentAfter, func() {
		fmt.Fprintf(o.stderr, "drm: etcd has not answered for %v; the rows above may be out of date\n", silentAfter)
	})
	defer silent.Stop()
	followed := o.control.Watch(ctx, func(s *cluster.Snapshot) bool {
		if !silent.Stop() {
			fmt.Fprintln(o.stderr, "drm: etcd answers again")
		}
		defer silent.Reset(silentAfter)
		if time.Since(w.looked) >= lookEvery {
			err = w.show(ctx, s)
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

func (w *follower) show(ctx context.Context, s *cluster.Snapshot) error {
	all, err := w.see(ctx, s)
	if err != nil {
		return err
	}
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
		if before, known := w.shown[h.name()]; !known || before.differs(h) {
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

// differs tells whether there is anything new to say of a resource.
func (h *held) differs(now held) bool {
	return h.State != now.State || h.Epoch != now.Epoch || h.SpecRev != now.SpecRev || h.Phase != now.Phase || h.Reason() != now.Reason()
}
