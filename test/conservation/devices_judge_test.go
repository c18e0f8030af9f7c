//go:build linux

package conservation

import (
	"cmp"
	"strings"
	"testing"
)

func TestSubscriberJudgesHistories(t *testing.T) {
	type events = []deviceEvent
	change := func(kind string) func(string, int) deviceEvent {
		return func(id string, level int) deviceEvent {
			return deviceEvent{ID: id, Type: kind, Subject: "d", Data: deviceData{ID: "d", Level: level, Removed: kind == typeRemoved}}
		}
	}
	add, edit, remove := change(typeAdded), change(typeChanged), change(typeRemoved)
	message := func(id string, connection, level int) deviceEvent {
		return deviceEvent{ID: id, Type: typeMessage, Data: deviceData{ID: "d", Level: level, Connection: connection}}
	}
	snapshot := func(id string, connection int, all levels) deviceEvent {
		return deviceEvent{ID: id, Type: typeMessage, Data: deviceData{Snapshot: all, Connection: connection}}
	}
	gap, first := deviceEvent{ID: "gap", Type: "drm.websocket.gap"}, snapshot("a", 1, levels{"d": 1})
	const differs, untrue = "want the provider's state", "want a change that d has made"
	for name, c := range map[string]struct {
		levels  []int // of the device d
		events  events
		crashes bool
		rejects bool
		want    string // part of the first error
	}{
		"every change":           {levels: []int{1, 2, absent, 1}, events: events{add("a", 1), edit("b", 2), remove("c", 0), add("d", 1)}},
		"a skipped level":        {levels: []int{1, 2, 3}, events: events{add("a", 1), edit("b", 3)}},
		"a repeat with its id":   {levels: []int{1, 2}, events: events{add("a", 1), edit("b", 2), add("a", 1)}},
		"hidden counts as gone":  {levels: []int{1, hidden}, events: events{add("a", 1), remove("b", 0)}},
		"a lost change":          {levels: []int{1, 2}, events: events{add("a", 1)}, want: differs},
		"a lost removal":         {levels: []int{1, absent}, events: events{add("a", 1)}, want: differs},
		"a return with its id":   {levels: []int{1, 2, 1}, events: events{add("a", 1), edit("b", 2), edit("a", 1)}, want: differs},
		"one id for two changes": {levels: []int{1, 2}, events: events{add("a", 1), edit("a", 2)}, want: "one change for each id"},
		"a repeat with a new id": {levels: []int{1}, events: events{add("a", 1), add("b", 1)}, crashes: true, want: untrue},
		"a false removal":        {levels: []int{1}, events: events{add("a", 1), remove("b", 0), add("c", 1)}, crashes: true, want: untrue},
		"an invented level":      {levels: []int{1}, events: events{add("a", 2), edit("b", 1)}, want: untrue},
		"changes out of order":   {levels: []int{1, 2, 3}, events: events{add("a", 2), edit("b", 1), edit("c", 3)}, want: untrue},
		"no transform":           {levels: []int{1}, events: events{add("a", 0)}, want: "with a level or as removed"},

		"added again":                   {levels: []int{1, absent, 1}, events: events{add("a", 1), add("b", 1)}, want: "want the type"},
		"added again after a crash":     {levels: []int{1, absent, 1}, events: events{add("a", 1), add("b", 1)}, crashes: true},
		"unknown removal":               {levels: []int{1, absent}, events: events{remove("a", 0)}, want: "subscriber lacks"},
		"unknown removal after a crash": {levels: []int{1, absent}, events: events{remove("a", 0)}, crashes: true},
		"changed but never added":       {levels: []int{1}, events: events{edit("a", 1)}, crashes: true, want: "want the type"},

		"overtaken and repaired": {levels: []int{1, 2}, events: events{edit("b", 2), add("a", 1), edit("c", 2)}, rejects: true},
		"overtaken":              {levels: []int{1, 2}, events: events{edit("b", 2), add("a", 1)}, rejects: true, want: differs},

		"a snapshot removes":        {levels: []int{1, absent}, events: events{first, gap, snapshot("b", 2, levels{})}},
		"messages repeat a change":  {levels: []int{1, 2, 1}, events: events{first, message("b", 1, 2), message("c", 1, 1)}},
		"a snapshot before its gap": {levels: []int{1}, events: events{first, snapshot("b", 2, levels{"d": 1}), gap}, want: "want a gap"},
		"a late snapshot":           {levels: []int{1}, events: events{message("b", 1, 1), first}, want: "before its messages"},
		"an old connection":         {levels: []int{1}, events: events{message("b", 2, 1), gap, first}, want: "nothing from connection 1"},
		"no second snapshot":        {levels: []int{1, 2}, events: events{first, gap}, want: differs},
		"an invented device":        {levels: []int{1}, events: events{snapshot("a", 1, levels{"d": 1, "e": 1})}, want: differs},
	} {
		truth, s := timelines{}, newSubscriber(rules{resends: c.crashes, rejects: c.rejects})
		for _, level := range c.levels {
			truth.record("d", level)
		}
		var err error
		for _, e := range c.events {
			err = cmp.Or(err, s.receive(e, truth))
		}
		err = cmp.Or(err, s.compare(truth))
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: want the error %q, got %v", name, c.want, err)
		}
	}
}
