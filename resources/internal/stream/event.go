package stream

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"golang.org/x/net/http/httpguts"

	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

// Event is a server-sent event, or one line of a stream of lines.
type Event struct {
	ID   string // the last id that the server sent, with this event or before it
	Name string // empty if the event has no name
	Data []byte

	ownID bool // the server sent ID with this event
}

var errTooLarge = errors.New("an event is larger than max_body")

// parser splits a byte stream into events. For server-sent events it follows the WHATWG HTML standard, section 9.2.6.
type parser struct {
	sse    bool          // false: each line that is not blank is an event
	limit  int           // bytes of a line, and of the data of an event
	lastID string        // as of the last blank line
	retry  time.Duration // the server's reconnection time; 0 if it has sent none

	line    []byte // the start of a line that is not complete
	started bool   // the first line, which may have a byte order mark, is complete
	afterCR bool   // the last line ended with CR, so an LF belongs to that line
	next    Event  // the event that is being read; its Data has an LF after each line
}

// parseChunk parses the next bytes and returns the events that they complete, also beside an error. It doesn't keep
// chunk.
func (p *parser) parseChunk(chunk []byte) (events []Event, err error) {
	for len(chunk) > 0 {
		if p.afterCR {
			chunk, p.afterCR = bytes.TrimPrefix(chunk, []byte("\n")), false
		}
		end := bytes.IndexAny(chunk, "\r\n")
		if end < 0 {
			end = len(chunk)
		}
		if len(p.line)+end > p.limit {
			return events, errTooLarge
		}
		if end == len(chunk) {
			p.line = append(p.line, chunk...)
			break
		}
		line := chunk[:end]
		if p.line != nil {
			line, p.line = append(p.line, line...), nil
		}
		p.afterCR, chunk = chunk[end] == '\r', chunk[end+1:]
		if events = p.parseLine(events, line); len(p.next.Data) > p.limit {
			return events, errTooLarge
		}
	}
	return events, nil
}

// measurePartial returns the bytes of the event that is not complete yet.
func (p *parser) measurePartial() int { return len(p.line) + len(p.next.Data) }

// parseLine appends the event that a line completes, if there is one.
func (p *parser) parseLine(events []Event, line []byte) []Event {
	if !p.started {
		line, p.started = bytes.TrimPrefix(line, []byte("\ufeff")), true
	}
	switch {
	case !p.sse && len(bytes.TrimSpace(line)) == 0:
	case !p.sse:
		return append(events, Event{Data: bytes.Clone(line)})
	case len(line) > 0:
		p.parseField(line)
	default:
		e := p.next
		if e.ownID {
			p.lastID = e.ID
		}
		p.next = Event{}
		if e.Data != nil {
			e.ID, e.Data = p.lastID, e.Data[:len(e.Data)-1]
			return append(events, e)
		}
	}
	return events
}

// parseField applies one field line of a server-sent event. It ignores comments and unknown fields.
func (p *parser) parseField(line []byte) {
	if !utf8.Valid(line) {
		line = bytes.ToValidUTF8(line, []byte("\ufffd"))
	}
	name, value, _ := bytes.Cut(line, []byte(":"))
	value = bytes.TrimPrefix(value, []byte(" "))
	switch string(name) {
	case "data":
		p.next.Data = append(append(p.next.Data, value...), '\n')
	case "event":
		p.next.Name = string(value)
	case "id":
		if bytes.IndexByte(value, 0) < 0 {
			p.next.ID, p.next.ownID = string(value), true
		}
	case "retry":
		if ms, err := strconv.ParseUint(string(value), 10, 32); err == nil {
			p.retry = max(minRetry, time.Duration(ms)*time.Millisecond)
		}
	}
}

const (
	maxID     = 4 << 10 // bytes of an id that is stored and sent back
	recentIDs = 16      // events that keep their message id if the server replays them unrequested
	watchIDs  = 512     // ids of one connection among which a repetition is detected
)

// IDs describes the ids that a server has sent, and is stored with the resource. The standard lets a server use id for
// anything: a position, a device's name, or a counter that restarts with each connection.
type IDs struct {
	pipeline.Order
	Highest  string            `json:"highest,omitempty"`  // by compareIDs
	Recent   [recentIDs]uint32 `json:"recent,omitzero"`    // hashes of the last events that raised Highest
	Repeats  bool              `json:"repeats,omitempty"`  // one connection had an id twice, so ids are not positions
	Trailing bool              `json:"trailing,omitempty"` // since the last id, an event without one has had a message
}

// UsableID returns id if it can be stored and sent as Last-Event-ID, and otherwise "".
func UsableID(id string) string {
	if len(id) > maxID || !httpguts.ValidHeaderFieldValue(id) {
		return ""
	}
	return id
}

// Identifier gives the events of one connection their message ids.
type Identifier struct {
	ids     *IDs
	refuses bool     // the server is known to refuse an id that it can't resume after
	last    string   // the id of the previous event, at first the one that the connection resumes after
	seen    []uint64 // hashes of the last ids of this connection
}

// NewIdentifier returns an Identifier that updates ids, for a connection that was requested with lastID. It also
// reports whether the first event can show that the server has resumed. Ids that have no order can't, unless the server
// refuses one that it has forgotten.
func NewIdentifier(ids *IDs, lastID string, refuses bool) (i *Identifier, mayResume bool) {
	return &Identifier{ids: ids, refuses: refuses, last: lastID}, lastID != "" && !ids.Repeats && !ids.Trailing && (refuses || !ids.Unordered)
}

// Identify returns a message id that differs for different events, and is the same for an event that is replayed. It
// is the server's id if that is provably new, that id with a hash of the event if it is not, and "" if the server's id
// doesn't identify the event. jumped reports that the event doesn't continue where the server was asked to resume.
func (i *Identifier) Identify(e Event) (id string, jumped bool) {
	ids := i.ids
	ids.Trailing = !e.ownID || UsableID(e.ID) == ""
	if ids.Trailing || ids.Repeats {
		return "", false
	}
	rising, name := compareIDs(e.ID, ids.Highest) > 0, hashEvent(Event{ID: e.ID})
	if !rising && slices.Contains(i.seen, name) {
		*ids = IDs{Repeats: true}
		return "", true
	}
	content := hashEvent(e)
	replayed := slices.Contains(ids.Recent[:], uint32(content))
	switch {
	case i.seen != nil:
		ids.Observe(i.last, e.ID)
	case !replayed && i.last != "":
		opaque := !pipeline.HaveSameForm(i.last, e.ID)
		jumped = !ids.ObserveResume(i.last, e.ID) && !(opaque && i.refuses)
	}
	i.last, i.seen = e.ID, append(i.seen[len(i.seen)/watchIDs:], name)
	switch {
	case rising:
		copy(ids.Recent[1:], ids.Recent[:])
		ids.Highest, ids.Recent[0] = e.ID, uint32(content)
	case !replayed:
		return fmt.Sprintf("%s-%016x", e.ID, content), jumped
	}
	return e.ID, jumped
}

// Continues reports whether id, which the server has sent without an event, follows the last one without a jump.
func (i *Identifier) Continues(id string) bool {
	order := i.ids.Order // only events teach the order
	return id == i.last || order.ObserveResume(i.last, id) || i.refuses && !pipeline.HaveSameForm(i.last, id)
}

// compareIDs orders ids by length and then by text, which is the natural order of counters and timestamps.
func compareIDs(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b)) }

// hashEvent returns a hash of the event's id, name and data.
func hashEvent(e Event) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(e.ID + "\n" + e.Name + "\n")) // a hash never fails
	_, _ = h.Write(e.Data)
	return h.Sum64()
}
