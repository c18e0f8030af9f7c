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

// Event is one event as it lies in the log. Data and Extensions are shared by all who read it: they are not to be
// changed.
type Event struct {
	Topic string
	// ID is unique in its topic: what the publisher chose, as far as a receiver can take it (1 to 64 letters, digits, -
	// and _), else derived from it. A key that is overwritten is another event and has another ID.
	ID string
	// OwnID is what its publisher calls it, if that was said: unique beside Source, as CloudEvents has it, and any
	// text.
	OwnID string
	At    Position

	Type    string // the topic, if the publisher gave none
	Source  string // drm/topics/<topic>, if the publisher gave none
	Subject string
	Schema  string
	Time    time.Time // when it happened, by the publisher's clock or that of the node that took it; zero if nobody said
	// Extensions are what the publisher said beyond these, by CloudEvents name; nil for nothing.
	Extensions  map[string]string
	Bare        map[string]bool // which of them are numbers, true or false in JSON, not text
	ContentType string          // of Data; application/json if the publisher gave none and it is
	Data        []byte          // nil: there is none

	Published time.Time // by the clock of who took it; zero if that is not known, as of what was put with etcdctl
	Aside     string    // what its publisher said and nobody gets, and why; empty for nothing
}

// Position is a place in the log. The log is in the order of positions, and an event that is published later has a
// later one. The zero Position is before everything.
type Position struct {
	Rev  int64  `json:"rev,string"`     // revision of the store, or the sequence of a stream
	Name string `json:"name,omitempty"` // topic/id: the keys of one transaction share their revision
}

// Compare orders positions as the log does.
func (p Position) Compare(other Position) int {
	return cmp.Or(cmp.Compare(p.Rev, other.Rev), cmp.Compare(p.Name, other.Name))
}

// String is the form in which ParsePosition reads it: the revision, and after a slash the name.
func (p Position) String() string {
	if p.Name == "" {
		return strconv.FormatInt(p.Rev, 10)
	}
	return strconv.FormatInt(p.Rev, 10) + "/" + p.Name
}

// ParsePosition reads what String wrote.
func ParsePosition(s string) (Position, error) {
	digits, name, _ := strings.Cut(s, "/")
	rev, err := strconv.ParseInt(digits, 10, 64)
	if err != nil || rev < 0 {
		return Position{}, fmt.Errorf("read position %q: write it as a position was told, such as 1041 or 1041/orders/evt_1", s)
	}
	return Position{Rev: rev, Name: name}, nil
}

// maxIDLen is how long an ID may be: it travels as webhook-id, and as part of what is signed.
const maxIDLen = 64

// validID tells whether an ID is one that every receiver can take.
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

// SetID has an event called by an id of its publisher's, which may be any text.
func (e *Event) SetID(id string) { e.ID, e.OwnID = IDOf(id), id }

// IDOf returns the ID of an event that its publisher calls so: that, if every receiver can take it, else one derived
// from it. None stays none.
func IDOf(id string) string {
	if id == "" || validID(id) {
		return id
	}
	return derivedID(id, 0)
}

// idOfKey returns the ID of the event that lies under a name (what follows the topic in its key), which was created at one
// revision and last written at another.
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

// derivedID names what can't be named as its key is.
func derivedID(name string, rev int64) string {
	sum := sha256.Sum256([]byte(name + "\x00" + strconv.FormatInt(rev, 10)))
	return generatedIDPrefix + strings.ToLower(base32.StdEncoding.WithPadding(base32.NoPadding).EncodeToString(sum[:20]))
}

// Ref names an event in keys: its revision, its topic and its ID. Refs sort as the log does.
func (e Event) Ref() string {
	rev := strconv.FormatUint(uint64(e.At.Rev), 16)
	return "0000000000000000"[len(rev):] + rev + "~" + e.Topic + "~" + e.ID
}

// ParseRef reads what Ref wrote.
func ParseRef(ref string) (topic, id string, at Position, err error) {
	parts := strings.Split(ref, "~")
	if len(parts) != 3 || !validTopic(parts[1]) || !validID(parts[2]) {
		return "", "", Position{}, fmt.Errorf("read reference %q: write it as it was told, such as 0000000000000411~orders~evt_1", ref)
	}
	rev, err := strconv.ParseInt(parts[0], 16, 64)
	if err != nil || len(parts[0]) != 16 {
		return "", "", Position{}, fmt.Errorf("read reference %q: it does not begin with a revision in 16 hexadecimal digits", ref)
	}
	return parts[1], parts[2], Position{Rev: rev, Name: parts[1] + "/" + parts[2]}, nil
}

// maxTopicLen is how long the name of a topic may be.
const maxTopicLen = 128

// validTopic tells whether a topic may be called so: letters, digits, dots, underscores and hyphens.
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

// Match tells whether a text is what a glob describes, in which * stands for any text.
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
