package events

import (
	"cmp"
	"crypto/sha256"
	"encoding/base32"
	"fmt"
	"strconv"
	"strings"
	"time"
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

	Published time.Time // by the Publisher's clock; zero if unknown, as for an event put with etcdctl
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

// ParsePosition parses the result of Position.String.
func ParsePosition(s string) (Position, error) {
	digits, name, _ := strings.Cut(s, "/")
	rev, err := strconv.ParseInt(digits, 10, 64)
	if err != nil || rev < 0 {
		return Position{}, fmt.Errorf("read position %q: write it as a position that drm printed, such as 1041 or 1041/orders/evt_1", s)
	}
	return Position{Rev: rev, Name: name}, nil
}

// maxIDLen limits the length of an ID, which is sent as webhook-id and is part of the signed content.
const maxIDLen = 64

// validID reports whether every receiver can accept id.
func validID(id string) bool {
	if id == "" || len(id) > maxIDLen {
		return false
	}
	for i := range len(id) {
		c := id[i]
		if (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') && (c < '0' || c > '9') && c != '-' && c != '_' {
			return false
		}
	}
	return true
}

// SetID sets OwnID to the publisher's id, which may be any text, and ID to IDOf(id).
func (e *Event) SetID(id string) { e.ID, e.OwnID = IDOf(id), id }

// IDOf returns the ID for a publisher's id: id itself if it is empty or every receiver can accept it, and otherwise an
// ID derived from it.
func IDOf(id string) string {
	if id == "" || validID(id) {
		return id
	}
	return derivedID(id, 0)
}

// idOfKey returns the ID of the event whose key has name after the topic. The key was created at revision created, and
// last written at rev.
func idOfKey(name string, created, rev int64) string {
	id := name
	if !validID(id) {
		id = derivedID(name, created)
	}
	if created == rev {
		return id
	}
	if again := id + "-r" + strconv.FormatInt(rev, 10); len(again) <= maxIDLen {
		return again
	}
	return derivedID(name, rev)
}

// derivedID returns a valid ID that is a hash of name and rev.
func derivedID(name string, rev int64) string {
	sum := sha256.Sum256([]byte(name + "\x00" + strconv.FormatInt(rev, 10)))
	return generatedIDPrefix + strings.ToLower(base32.StdEncoding.WithPadding(base32.NoPadding).EncodeToString(sum[:20]))
}

// Ref returns the event's identifier for use in keys: its revision, topic and ID. Refs sort in log order.
func (e Event) Ref() string {
	rev := strconv.FormatUint(uint64(e.At.Rev), 16)
	return "0000000000000000"[len(rev):] + rev + "~" + e.Topic + "~" + e.ID
}

// ParseRef parses the result of Event.Ref.
func ParseRef(ref string) (topic, id string, at Position, err error) {
	parts := strings.Split(ref, "~")
	if len(parts) != 3 || !validTopic(parts[1]) || !validID(parts[2]) {
		return "", "", Position{}, fmt.Errorf("read reference %q: write it as drm printed it, such as 0000000000000411~orders~evt_1", ref)
	}
	rev, err := strconv.ParseInt(parts[0], 16, 64)
	if err != nil || len(parts[0]) != 16 {
		return "", "", Position{}, fmt.Errorf("read reference %q: it does not begin with a revision in 16 hexadecimal digits", ref)
	}
	return parts[1], parts[2], Position{Rev: rev, Name: parts[1] + "/" + parts[2]}, nil
}

// maxTopicLen limits the length of a topic name.
const maxTopicLen = 128

// validTopic reports whether name is a valid topic name: letters, digits, dots, underscores and hyphens.
func validTopic(name string) bool {
	if name == "" || len(name) > maxTopicLen {
		return false
	}
	for i := range len(name) {
		c := name[i]
		if (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') && (c < '0' || c > '9') && c != '-' && c != '_' && c != '.' {
			return false
		}
	}
	return true
}

// Match reports whether s matches glob, in which * matches any text.
func Match(glob, s string) bool {
	parts := strings.Split(glob, "*")
	s, ok := strings.CutPrefix(s, parts[0])
	if !ok || len(parts) == 1 {
		return ok && s == ""
	}
	last := len(parts) - 1
	for _, part := range parts[1:last] {
		if _, s, ok = strings.Cut(s, part); !ok {
			return false
		}
	}
	return strings.HasSuffix(s, parts[last])
}
