//go:build linux

package conservation

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// The level of a device is its whole state. A positive one must reach the subscriber.
const (
	absent = 0  // the provider doesn't have the device
	hidden = -1 // the provider lists the device, and the spec excludes it
)

// levels has the level of devices, by key.
type levels map[string]int

// timelines has the levels that each device has had, oldest first. A hidden device counts as absent, and the absence
// before the first level is left out.
type timelines map[string][]int

// record adds a level to a device's timeline, and reports whether it differs from the last one.
func (t timelines) record(key string, level int) bool {
	level = max(level, absent)
	if level == t.last(key) {
		return false
	}
	t[key] = append(t[key], level)
	return true
}

func (t timelines) last(key string) int {
	if line := t[key]; len(line) > 0 {
		return line[len(line)-1]
	}
	return absent
}

// The types of the events that a subscriber gets.
const (
	typeAdded   = "drm.http_poll.added"
	typeChanged = "drm.http_poll.changed"
	typeRemoved = "drm.http_poll.removed"
	typeMessage = "drm.websocket.message"
)

// deviceEvent is a poll's change, a socket's message or snapshot, or a gap.
type deviceEvent struct {
	ID, Type, Subject string
	Data              deviceData
}

// deviceData is the data of a deviceEvent. The specs' transform renames the provider's "raw" to "level".
type deviceData struct {
	ID         string
	Level      int
	Removed    bool
	Connection int    // of a socket: the number of the subscription
	Snapshot   levels // nil unless the event is a snapshot
}

// subscriber keeps a copy of a provider's devices by applying events, and judges each one.
type subscriber struct {
	// With resends, drm may add a device that the subscriber has, and remove one that it lacks. With rejects, a poll's
	// changes may also come in any order, and more than once.
	rules

	levels  levels
	seen    map[string]deviceData // by event id
	matched map[string]int        // for each device, the length of its timeline up to the last change that has arrived

	connection int  // the newest from which a message or a snapshot has arrived
	afterGap   bool // a gap has arrived since then
}

func newSubscriber(r rules) *subscriber {
	return &subscriber{rules: r, levels: levels{}, seen: map[string]deviceData{}, matched: map[string]int{}}
}

// receive applies an event unless its id is known, and returns an error if the event breaks a rule. truth must be at
// least as new as the event.
func (s *subscriber) receive(e deviceEvent, truth timelines) error {
	if first, found := s.seen[e.ID]; found {
		if encodeJSON(first) != encodeJSON(e.Data) {
			return fmt.Errorf("want one change for each id, got this id before with %.200s", encodeJSON(first))
		}
		return nil
	}
	s.seen[e.ID] = e.Data
	switch {
	case strings.HasSuffix(e.Type, ".gap"):
		s.afterGap = true
		return nil
	case e.Type == typeMessage:
		return s.applyMessage(e.Data)
	default:
		return s.applyChange(e, truth[e.Subject])
	}
}

// applyChange requires a poll's changes of a device to follow its timeline. They may skip levels, but each needs a
// later place than the one before. That condemns an invented level, the removal of a device that has stayed, changes
// out of order, and a repetition under a new id.
func (s *subscriber) applyChange(e deviceEvent, timeline []int) error {
	key, level := e.Subject, e.Data.Level
	if e.Data.ID != key || e.Data.Removed != (level == absent) {
		return fmt.Errorf("want the data of %q with a level or as removed, got %+v", key, e.Data)
	}
	place := slices.Index(timeline[s.matched[key]:], level)
	if place < 0 {
		return fmt.Errorf("want a change that %s has made since it had the levels %v, which is one of %v; got %d (0 is absent)",
			key, timeline[:s.matched[key]], timeline[s.matched[key]:], level)
	}
	if s.rejects {
		s.levels[key] = level
		return nil
	}
	has, want := s.levels[key] != absent, typeAdded
	if level == absent {
		want = typeRemoved
	} else if has && (e.Type != typeAdded || !s.resends) {
		want = typeChanged
	}
	if e.Type != want {
		return fmt.Errorf("want the type %s for %s, got %s", want, key, e.Type)
	}
	if level == absent && !has && !s.resends {
		return fmt.Errorf("want no removal of %s, which the subscriber lacks", key)
	}
	s.matched[key] += place + 1
	s.levels[key] = level
	return nil
}

// applyMessage requires a snapshot to be the first thing from its connection, and a gap between two connections.
func (s *subscriber) applyMessage(d deviceData) error {
	switch {
	case d.Connection < s.connection:
		return fmt.Errorf("want nothing from connection %d after something from connection %d", d.Connection, s.connection)
	case d.Connection == s.connection && d.Snapshot != nil:
		return fmt.Errorf("want the snapshot of connection %d before its messages, got it later", d.Connection)
	case d.Connection > s.connection && s.connection > 0 && !s.afterGap:
		return fmt.Errorf("want a gap between the connections %d and %d, got none", s.connection, d.Connection)
	}
	s.connection, s.afterGap = d.Connection, false
	if d.Snapshot != nil {
		s.levels = maps.Clone(d.Snapshot)
	} else {
		s.levels[d.ID] = d.Level
	}
	return nil
}

// compare returns an error unless the subscriber has the last level of each device, and no other devices.
func (s *subscriber) compare(truth timelines) error {
	var wrong []string
	for key := range truth {
		if s.levels[key] != truth.last(key) {
			wrong = append(wrong, key)
		}
	}
	for key := range s.levels {
		if truth[key] == nil && s.levels[key] != absent {
			wrong = append(wrong, key)
		}
	}
	if len(wrong) == 0 {
		return nil
	}
	key := slices.Min(wrong)
	return fmt.Errorf("want the provider's state, got %d devices that differ: %s has had the levels %v, and the subscriber has %d (0 is absent)",
		len(wrong), key, truth[key], s.levels[key])
}
