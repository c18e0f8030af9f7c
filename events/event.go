package events

import (
	"cmp"
	"strconv"
	"time"

	"github.com/drm-cluster/drm/internal/base/cloudevent"
)

// Event is one event of the log. Data and Extensions are shared by all readers, and must not be modified.
type Event struct {
	Topic string
	// ID is unique within the topic. It is the publisher's id if every receiver can accept that (1 to 64 letters,
	// digits, - and _), and is otherwise derived from it. An overwritten key is a new event with a different ID.
	ID string
	// OwnID is the id that the publisher gave, if any. As in CloudEvents, it may be any text and is unique together
	// with Source.
	OwnID string
	At    Position

	Type    string // the topic, if the publisher gave none
	Source  string // drm/topics/<topic>, if the publisher gave none
	Subject string
	Schema  string
	Time    time.Time // when it happened, by the clock of the publisher or the accepting node; zero if unknown
	// Extensions holds the other attributes by their CloudEvents names. It is nil if there are none.
	Extensions  map[string]string
	Bare        map[string]bool // the extensions that are JSON numbers or booleans, not strings
	ContentType string          // of Data; application/json if the publisher gave none and Data is JSON
	Data        []byte          // nil if there is none

	Published time.Time // by the clock of the process that stored it; zero if unknown, as for an event put with etcdctl
	Aside     string    // describes the invalid parts of the envelope that were ignored, if any
}

// Position is a place in the log. Events are ordered by position, and an event that is published later has a greater
// one. The zero Position is before all events.
type Position struct {
	Rev  int64  `json:"rev,string"`     // the store's revision, or a stream's sequence number
	Name string `json:"name,omitempty"` // topic/id; orders the events of one transaction, which share a revision
}

// Compare returns -1, 0 or +1 if p is before, equal to or after other in the log.
func (p Position) Compare(other Position) int {
	return cmp.Or(cmp.Compare(p.Rev, other.Rev), cmp.Compare(p.Name, other.Name))
}

// String returns the revision, followed by a slash and the name if there is one.
func (p Position) String() string {
	if p.Name == "" {
		return strconv.FormatInt(p.Rev, 10)
	}
	return strconv.FormatInt(p.Rev, 10) + "/" + p.Name
}

// SetID sets OwnID to the publisher's id, which may be any text, and ID to that id or one derived from it.
func (e *Event) SetID(id string) { e.ID, e.OwnID = cloudevent.IDOf(id), id }

// Ref returns the event's identifier for use in keys: its revision, topic and ID. Refs sort in log order.
func (e Event) Ref() string {
	rev := strconv.FormatUint(uint64(e.At.Rev), 16)
	return "0000000000000000"[len(rev):] + rev + "~" + e.Topic + "~" + e.ID
}
