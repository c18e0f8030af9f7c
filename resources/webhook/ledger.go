package webhook

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/scan"
	"github.com/drm-cluster/drm/state"
)

// The ledger is what the holders of a webhook write below state/webhook/<id>/, each under its epoch, so that the next
// one knows what became of every event. An event is in exactly one of these places, or settled:
//
//	after cursor.at       nobody has touched it
//	cursor.flight         an attempt may have been sent
//	waiting/<ref>         it will be tried again, or waits for one before it
//	doubt/<ref>           an attempt may have reached the receiver, and somebody must say what to do
//	dead/<ref>            it was given up
//
// The other entries are:
//
//	selections            which events were chosen from which part of the log (selection.go)
//	notes/<ref>           a settled event was dropped, or replayed by name (notes.go)
//	attempts/0 … 9        the last failed attempts, in turn
//	tests/0 … 7           the results of the last test events, in turn
//
// If both an entry and the flight name the same attempt, the entry counts: the two are written in one transaction.
const (
	cursorName = "cursor"
	waitingDir = "waiting/"
	doubtDir   = "doubt/"
	deadDir    = "dead/"

	selectionsName = "selections"
	notesDir       = "notes/"
	attemptsDir    = "attempts/"
	testsDir       = "tests/"
)

// cursor is how far the log has been taken up, and what is on its way.
type cursor struct {
	Topics []string        `json:"topics"`
	Source string          `json:"source,omitempty"` // which log it is a position of; "": the topics of the cluster
	At     events.Position `json:"at"`
	Spec   int64           `json:"spec,string,omitempty"` // the revision of the spec that was in use
	// Epoch is that of the run that wrote the cursor. Older releases leave it out, and don't maintain selections and notes.
	Epoch int64 `json:"epoch,string,omitempty"`
	// Behind is where the log is read while the webhook catches up on an added topic. Older releases go on from At.
	Behind *events.Position `json:"behind,omitempty"`
	Rerun  *replayRange     `json:"rerun,omitempty"`
	Flight []intent         `json:"flight,omitempty"`
	// Taken are the last successful attempts, newest last. Answers are the results of what operators asked. Both are
	// for people.
	Taken   []Attempt   `json:"taken,omitempty"`
	Answers []askResult `json:"answers,omitempty"`
	Aside   []Aside     `json:"aside,omitempty"`
	// FailingSince is when the first attempt since the last delivery failed.
	FailingSince time.Time `json:"failing_since,omitzero"`
	Disabled     *Disabled `json:"disabled,omitempty"`
}

// readingAt returns the position after which the log is read next.
func (c *cursor) readingAt() events.Position {
	if c.Behind != nil {
		return *c.Behind
	}
	return c.At
}

// replayRange describes a replay that ends before the end of the log. It repeats a mask, in the form that older releases read.
type replayRange struct {
	Until events.Position `json:"until"` // its last event
	Taken events.Position `json:"taken"` // how far the log had been taken up before the replay
}

// intent is an intent to send an event. From when it is stored until the outcome is, the event may have reached the
// receiver.
type intent struct {
	Event   string    `json:"event"` // its ref
	Attempt int       `json:"attempt"`
	Key     string    `json:"key,omitempty"` // events with the same key are delivered in order
	First   time.Time `json:"first,omitzero"`
}

// Attempt is one attempt to deliver an event, as it is shown.
type Attempt struct {
	Event    string    `json:"event"` // its ref
	Attempt  int       `json:"attempt"`
	Time     time.Time `json:"time"` // when it began
	Took     string    `json:"took"`
	Status   int       `json:"status,omitempty"` // 0: there was no answer
	Error    string    `json:"error,omitempty"`  // empty: the receiver took it
	Response string    `json:"response,omitempty"`
}

// Aside is a part of an event that the receiver isn't told, since no CloudEvent can carry it.
type Aside struct {
	Event  string `json:"event"` // its ref
	Reason string `json:"reason"`
}

// Disabled says why nothing is sent until the spec is put again, as it is or changed.
type Disabled struct {
	Reason string    `json:"reason"`
	Since  time.Time `json:"since"`
	Spec   int64     `json:"spec,string"` // the revision of the spec at that time
}

// askResult is the result of what an operator asked.
type askResult struct {
	Rev    int64  `json:"rev,string"` // of the ask
	Events int    `json:"events"`
	Error  string `json:"error,omitempty"`
}

// entry is the value of what lies in one of the three directories.
type entry struct {
	Attempt int       `json:"attempt"` // attempts made
	Key     string    `json:"key,omitempty"`
	First   time.Time `json:"first,omitzero"`
	Since   time.Time `json:"since"`         // when it came there
	Next    time.Time `json:"next,omitzero"` // when it is tried or asked about again; zero: when the event before it is settled
	Status  int       `json:"status,omitempty"`
	Reason  string    `json:"reason,omitempty"`
	Epoch   int64     `json:"epoch,string,omitempty"` // of the run that left its last attempt without an outcome (report.go)
}

// dueAt is when an entry is to be tried, or asked about. It is no further away than its whole pause, since the clock that
// wrote it may be ahead.
func (e entry) dueAt(now time.Time) time.Time {
	if latest := now.Add(e.Next.Sub(e.Since)); e.Next.After(latest) {
		return latest
	}
	return e.Next
}

// How much is kept for people to look at. Successful attempts are short, and stored in the cursor, which is written
// anyway. Failed ones have entries of their own.
const (
	maxRecentDeliveries = 5
	maxRecentFailures   = 10
	maxAskResults       = 16
	maxAsides           = 5
)

// ledger is what Load found.
type ledger struct {
	cursor   *cursor  // nil: this webhook was never held
	history  *history // nil: an older release has written the cursor
	notes    map[string]note
	entries  map[string]map[string]entry
	attempts map[string]Attempt // in vain, by the name of their place
}

// parseLedger reads the ledger. Anything unreadable is an error: a guess would send events twice, or not at all.
func parseLedger(records []state.Record) (ledger, error) {
	l := ledger{
		entries: map[string]map[string]entry{waitingDir: {}, doubtDir: {}, deadDir: {}}, attempts: map[string]Attempt{}, notes: map[string]note{},
	}
	for _, r := range records {
		dir, ref := "", r.Name
		if i := strings.IndexByte(r.Name, '/'); i >= 0 {
			dir, ref = r.Name[:i+1], r.Name[i+1:]
		}
		var err error
		switch {
		case r.Name == cursorName:
			l.cursor = &cursor{}
			err = json.Unmarshal(r.Value, l.cursor)
		case r.Name == selectionsName:
			err = json.Unmarshal(r.Value, &l.history)
		case dir == notesDir:
			var n note
			err = json.Unmarshal(r.Value, &n)
			l.notes[ref] = n
		case dir == attemptsDir:
			var a Attempt
			err = json.Unmarshal(r.Value, &a)
			l.attempts[ref] = a
		case l.entries[dir] != nil:
			var e entry
			err = json.Unmarshal(r.Value, &e)
			l.entries[dir][ref] = e
		}
		if err != nil {
			return ledger{}, fmt.Errorf("read what was delivered: state %q is not as drm writes it; mend or delete it: %w", r.Name, err)
		}
	}
	if l.cursor == nil || l.cursor.Epoch == 0 || l.history != nil && len(l.history.Selections) == 0 {
		l.history = nil
	}
	return l, nil
}

// orphanedIntents are intents of earlier holders without an outcome.
func (l ledger) orphanedIntents() (left []intent) {
	if l.cursor == nil {
		return nil
	}
	for _, f := range l.cursor.Flight {
		recorded := false
		for _, entries := range l.entries {
			e, ok := entries[f.Event]
			recorded = recorded || ok && e.Attempt >= f.Attempt
		}
		if !recorded {
			left = append(left, f)
		}
	}
	return left
}

// mustMarshal is the JSON of what is written down, which can always be made.
func mustMarshal(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("webhook: encode %T: %v", v, err))
	}
	return b
}

// encodeCursor does as encode in a third of the time: a cursor is written for every few events, and is most of what is
// written about them.
func encodeCursor(c cursor) []byte {
	flight, taken := c.Flight, c.Taken
	c.Flight, c.Taken = nil, nil
	b := mustMarshal(&c)
	b = append(make([]byte, 0, len(b)+120*len(flight)+150*len(taken)), b[:len(b)-1]...)
	b = appendList(b, `,"flight":[`, flight)
	b = appendList(b, `,"taken":[`, taken)
	return append(b, '}')
}

// appendList appends a member that is a list, which is left out when it is empty.
func appendList[T interface{ append(b []byte) []byte }](b []byte, begin string, list []T) []byte {
	if len(list) == 0 {
		return b
	}
	for _, one := range list {
		b = one.append(append(b, begin...))
		begin = ","
	}
	return append(b, ']')
}

func (f intent) append(b []byte) []byte {
	b = scan.AppendText(append(b, `{"event":`...), f.Event)
	b = strconv.AppendInt(append(b, `,"attempt":`...), int64(f.Attempt), 10)
	if f.Key != "" {
		b = scan.AppendText(append(b, `,"key":`...), f.Key)
	}
	if !f.First.IsZero() {
		b = appendTime(append(b, `,"first":`...), f.First)
	}
	return append(b, '}')
}

func (a Attempt) append(b []byte) []byte {
	if a.Error+a.Response != "" {
		return append(b, mustMarshal(a)...)
	}
	b = scan.AppendText(append(b, `{"event":`...), a.Event)
	b = strconv.AppendInt(append(b, `,"attempt":`...), int64(a.Attempt), 10)
	b = appendTime(append(b, `,"time":`...), a.Time)
	b = scan.AppendText(append(b, `,"took":`...), a.Took)
	if a.Status != 0 {
		b = strconv.AppendInt(append(b, `,"status":`...), int64(a.Status), 10)
	}
	return append(b, '}')
}

func appendTime(b []byte, t time.Time) []byte {
	return append(t.AppendFormat(append(b, '"'), time.RFC3339Nano), '"')
}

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
