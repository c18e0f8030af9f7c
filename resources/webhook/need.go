package webhook

import (
	"encoding/json"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
)

// Need is what a webhook still needs of the log: events of these topics (names or globs) after a position. Those that
// its ledger names come on top.
type Need struct {
	Topics []string
	After  events.Position
	Idle   bool // it takes none for now: it is paused or disabled, or its receiver fails
}

// needEverything is the need of a webhook whose topics aren't known.
func needEverything(after events.Position) Need { return Need{Topics: []string{"*"}, After: after} }

// NeedsOf returns what a webhook needs, by its spec and its cursor. created is the revision at which it was first put;
// cursor is nil if it was never held. While the spec has an error, the last good one runs on, and the cursor has its
// topics. A webhook with another source than the log needs nothing.
func NeedsOf(spec []byte, created int64, cursor *Need) []Need {
	n := needEverything(events.Position{Rev: created})
	var fields struct {
		Topics []string        `json:"topics"`
		Start  string          `json:"start"`
		Source json.RawMessage `json:"source"`
		Paused bool            `json:"paused"`
	}
	err := json.Unmarshal(spec, &fields)
	switch {
	case err == nil && fields.Source != nil:
		return nil
	case cursor != nil:
		n.After, n.Idle = cursor.After, cursor.Idle
	case fields.Start == startOldest:
		n.After = events.Position{}
	}
	n.Idle = n.Idle || fields.Paused
	if err == nil && len(fields.Topics) > 0 {
		n.Topics = fields.Topics
	}
	if _, err := parseSpec(spec); err != nil && !cluster.IsOverlooked(err) && cursor != nil {
		return []Need{n, *cursor}
	}
	return []Need{n}
}

// Entry is what one name in the state of a webhook says.
type Entry struct {
	Cursor *Need    // the name is the cursor's
	Refs   []string // events that are not settled
}

// ReadEntry reads one entry of a webhook's state. An unreadable cursor counts as needing everything, until somebody
// mends it.
func ReadEntry(name string, value []byte) Entry {
	if name == cursorName {
		var c cursor
		if json.Unmarshal(value, &c) != nil {
			n := needEverything(events.Position{})
			return Entry{Cursor: &n}
		}
		e := Entry{Cursor: &Need{Topics: c.Topics, After: c.readingAt(), Idle: c.Disabled != nil || !c.FailingSince.IsZero()}}
		for _, f := range c.Flight {
			e.Refs = append(e.Refs, f.Event)
		}
		return e
	}
	for _, dir := range []string{waitingDir, doubtDir, deadDir} {
		if ref, ok := strings.CutPrefix(name, dir); ok {
			return Entry{Refs: []string{ref}}
		}
	}
	return Entry{}
}
