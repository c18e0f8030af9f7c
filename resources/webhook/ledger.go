package webhook

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/resources/internal/natslog"
)

// The ledger is the state that the holders of a webhook write below state/webhook/<id>/, each fenced by its epoch, so
// that the next holder knows the fate of every event. An event is settled or in one of these places:
//
//	after cursor.at       not consumed yet, or sent ahead of the ledger (writer_ahead.go)
//	cursor.flight         an attempt may have been sent, or is marked as unsent
//	waiting/<ref>         it will be retried, or is behind an event with the same ordering key
//	doubt/<ref>           an attempt may have reached the receiver; a probe or an operator must decide
//	dead/<ref>            it is a dead letter
//
// The other entries are:
//
//	selections            which events were selected from which range of the log (ledger_history.go)
//	notes/<ref>           a settled event was dropped, or replayed by name (lane_selection.go)
//	trimmed, losses       the events that were deleted before they were delivered (loss.go)
//	notified              the events in doubt that have had a notice (status_doubt.go)
//	consumers/<hash>      a JetStream consumer that the webhook has used (reader_consumers.go)
//	attempts/0 … 9        a ring of the last failed attempts
//	tests/0 … 7           a ring of the results of the last test events
//
// While a retry is in flight, its event has an entry and is in cursor.flight too. If the entry already counts that
// attempt, it takes precedence: more than 90 changes take several transactions, and only the last has the cursor.
const (
	cursorName = "cursor"
	waitingDir = "waiting/"
	doubtDir   = "doubt/"
	deadDir    = "dead/"

	selectionsName = "selections"
	notifiedName   = "notified"
	notesDir       = "notes/"
	attemptsDir    = "attempts/"
	testsDir       = "tests/"
)

// cursor is the ledger entry that records how far the log has been consumed and which attempts are in flight.
type cursor struct {
	Topics []string        `json:"topics"`
	Source string          `json:"source,omitempty"` // the log that At refers to; "" for the cluster's topics
	At     events.Position `json:"at"`
	Spec   int64           `json:"spec,string,omitempty"` // the revision of the spec that was in use
	// Account is the hash of the receiver's URL and credentials; see control.Stamp. Older releases omit it.
	Account string `json:"account,omitempty"`
	// Epoch is that of the run that wrote the cursor. Older releases omit it, and don't maintain selections and notes.
	Epoch int64 `json:"epoch,string,omitempty"`
	// Behind is the read position while the webhook catches up on an added topic.
	Behind *events.Position `json:"behind,omitempty"`
	Rerun  *replayRange     `json:"rerun,omitempty"`
	Flight []intent         `json:"flight,omitempty"`
	// Taken lists the last successful attempts, newest last. Answers lists the results of operator requests. Both are
	// shown to operators.
	Taken   []Attempt   `json:"taken,omitempty"`
	Answers []askResult `json:"answers,omitempty"`
	Aside   []Aside     `json:"aside,omitempty"`
	// FailingSince is the time of the first failed attempt since the last delivery.
	FailingSince time.Time `json:"failing_since,omitzero"`
	// QuotaAt is when the receiver's pause ends, if the failures began with a 429. A receiver that has accepted events
	// before is expected to accept more then, so trim counts the webhook as working until then. Older releases omit it.
	QuotaAt time.Time `json:"quota_at,omitzero"`
	// FailedFor is how much of the time since FailingSince counts for disable.failing_for. Older releases omit
	// FailedFor and Outage.
	FailedFor time.Duration `json:"failed_for_ns,string,omitempty"`
	Outage    *blindOutage  `json:"outage,omitempty"`
	Disabled  *Disabled     `json:"disabled,omitempty"`
	// Lazy means that the run may have skipped events after At; see reader_lazy.go. Older releases omit it.
	Lazy bool `json:"lazy,omitempty"`
	// Stream is the checkpoint of a JetStream source. Older releases omit it.
	Stream natslog.Checkpoint `json:"stream,omitzero"`
}

// readingAt returns the position after which the log is read next.
func (c *cursor) readingAt() events.Position {
	if c.Behind != nil {
		return *c.Behind
	}
	return c.At
}

// furthest returns the position up to which the log has been consumed, before any replay.
func (c *cursor) furthest() events.Position {
	if c.Rerun != nil {
		return c.Rerun.Taken
	}
	return c.At
}

// stamp identifies the spec under which c was written.
func (c *cursor) stamp() control.Stamp { return control.Stamp{Account: c.Account, SpecRev: c.Spec} }

// replayRange describes a replay that ends before the end of the log. The events after Until and up to Taken are not
// sent again. A mask in the entry "selections" says the same, but older releases read only this form.
type replayRange struct {
	Until events.Position `json:"until"` // the last event to replay
	Taken events.Position `json:"taken"` // how far the log had been consumed before the replay
}

// intent records that an event is about to be sent. From the time it is stored until the outcome is stored, the event
// may have reached the receiver.
type intent struct {
	Event   string    `json:"event"` // the event's ref
	Attempt int       `json:"attempt"`
	Key     string    `json:"key,omitempty"` // the ordering key: events with the same key are delivered in order
	First   time.Time `json:"first,omitzero"`
	Match   match     `json:"match,omitempty"`
	// Unsent means that nothing of this attempt was sent. The event is listed only because the cursor has passed it.
	// The next holder sends it, and doesn't treat it as in doubt.
	Unsent bool `json:"unsent,omitempty"`
}

// Attempt describes one attempt to deliver an event.
type Attempt struct {
	Event    string    `json:"event"` // the event's ref
	Attempt  int       `json:"attempt"`
	Time     time.Time `json:"time"` // when the attempt started
	Took     string    `json:"took"`
	Status   int       `json:"status,omitempty"` // 0 if there was no response
	Error    string    `json:"error,omitempty"`  // empty if the receiver accepted the event
	Response string    `json:"response,omitempty"`
}

// Aside records that a part of an event was not passed to the receiver, because a CloudEvent can't carry it.
type Aside struct {
	Event  string `json:"event"` // the event's ref
	Reason string `json:"reason"`
}

// Disabled records why a webhook sends nothing until its spec is put again, changed or not.
type Disabled struct {
	Reason string    `json:"reason"`
	Since  time.Time `json:"since"`
	Spec   int64     `json:"spec,string"` // the revision of the spec when the webhook was disabled
}

// askResult is the result of an operator request.
type askResult struct {
	Rev    int64  `json:"rev,string"` // the revision of the request
	Events int    `json:"events"`
	Error  string `json:"error,omitempty"`
	// Withheld, Unchecked and Gone are as in Plan. Older releases omit them.
	Withheld  int `json:"withheld,omitempty"`
	Unchecked int `json:"unchecked,omitempty"`
	Gone      int `json:"gone,omitempty"`
}

// entry is the value of a ledger entry in waitingDir, doubtDir or deadDir.
type entry struct {
	Attempt int       `json:"attempt"` // the number of attempts made
	Key     string    `json:"key,omitempty"`
	First   time.Time `json:"first,omitzero"`
	Since   time.Time `json:"since"`         // when the entry was written
	Next    time.Time `json:"next,omitzero"` // of the next attempt or probe; zero if none is scheduled
	Status  int       `json:"status,omitempty"`
	Reason  string    `json:"reason,omitempty"`
	Match   match     `json:"match,omitempty"`
	// Epoch is that of the run that left the last attempt without an outcome, or 0. Only that run's outcomeReport may
	// supply the outcome later.
	Epoch int64 `json:"epoch,string,omitempty"`

	rev, created int64 // of its key, which is created when the event enters the state
}

// dueAt returns the time of the entry's next attempt or probe. It is at most the entry's full delay after now, because
// the clock of the node that wrote the entry may be ahead.
func (e entry) dueAt(now time.Time) time.Time {
	if latest := now.Add(e.Next.Sub(e.Since)); e.Next.After(latest) {
		return latest
	}
	return e.Next
}

// The number of recent records that are retained for operators. Successful attempts are short, and are stored in the
// cursor, which is written anyway. Failed attempts have entries of their own.
const (
	maxRecentDeliveries = 5
	maxRecentFailures   = 10
	maxAskResults       = 16
	maxAsides           = 5
)

// ledger is the parsed state of a webhook.
type ledger struct {
	cursor   *cursor           // nil if the webhook has never run
	history  *selectionHistory // nil if an older release wrote the cursor
	notes    map[string]note
	entries  map[string]map[string]entry
	attempts map[string]Attempt // the failed attempts, by their name in attemptsDir
	trimmed  trimmedRecord
	losses   lossRecord
	notified doubtRecord
	rev      int64 // of its last change
}

// parseLedger decodes a webhook's state. Any malformed record is an error, because a guess could send events twice or
// not at all.
func parseLedger(records []state.Record) (ledger, error) {
	l := ledger{
		entries: map[string]map[string]entry{waitingDir: {}, doubtDir: {}, deadDir: {}}, attempts: map[string]Attempt{}, notes: map[string]note{},
	}
	for _, r := range records {
		l.rev = max(l.rev, r.Rev)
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
		case r.Name == TrimmedName:
			l.trimmed = parseTrimmed(r.Value, r.Rev)
		case r.Name == lossesName:
			err = json.Unmarshal(r.Value, &l.losses)
		case r.Name == notifiedName:
			err = json.Unmarshal(r.Value, &l.notified)
		case dir == notesDir:
			var n note
			err = json.Unmarshal(r.Value, &n)
			l.notes[ref] = n
		case dir == attemptsDir:
			var a Attempt
			err = json.Unmarshal(r.Value, &a)
			l.attempts[ref] = a
		case l.entries[dir] != nil:
			e := entry{rev: r.Rev, created: r.Created}
			err = json.Unmarshal(r.Value, &e)
			l.entries[dir][ref] = e
		}
		if err != nil {
			return ledger{}, fmt.Errorf("read the delivery state: entry %q is malformed; fix or delete it: %w", r.Name, err)
		}
	}
	if l.cursor == nil || l.cursor.Epoch == 0 || l.history != nil && len(l.history.Selections) == 0 {
		l.history = nil
	}
	return l, nil
}

// findEntry returns the entry of the event ref and its state, which is empty if there is none.
func (l ledger) findEntry(ref string) (State, entry) {
	for _, s := range States() {
		if e, ok := l.entries[s.dir()][ref]; ok {
			return s, e
		}
	}
	return "", entry{}
}

// orphanedIntents returns the intents in the cursor for which no outcome is stored.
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

// deriveFate returns the fate of an event that is in the log and has no entry in the ledger. Such an event was
// delivered if a selection includes it and no note overrides that. read loads the event.
func (l ledger) deriveFate(id string, e eventlog.Listed, read func() (events.Event, error)) (*Delivery, error) {
	ref, ahead := e.Ref(), l.cursor == nil || e.At.Compare(l.cursor.At) > 0
	if n, ok := l.notes[ref]; ok && l.history != nil {
		return n.toDelivery(ref), nil
	}
	if i := l.history.findSkip(e.At); i >= 0 && matchAny(l.cursor.Topics, e.Topic) {
		s := l.history.Skips[i]
		return &Delivery{Event: ref, State: Skipped, Since: s.Since, Reason: s.explain(id)}, nil
	}
	if !ahead && (l.history == nil || e.At.Compare(l.history.Forgotten) <= 0) {
		return &Delivery{Event: ref, State: Unknown, Reason: "the event is settled, but older than the record of delivered and dropped events"}, nil
	}
	fate := &Delivery{Event: ref, State: Skipped, Reason: `the event was published before the webhook started ("start" is "now")`}
	if l.history != nil {
		l.history.current().Until = l.cursor.readingAt()
		for _, s := range l.history.Selections {
			if e.At.Compare(s.After) <= 0 || e.At.Compare(s.Until) > 0 {
				continue
			}
			state, reason, err := s.classifyEvent(e, read)
			if err != nil || state != Skipped {
				return &Delivery{Event: ref, State: state, Reason: reason}, err
			}
			if reason != "" {
				fate.Reason = reason
			}
		}
	}
	if l.cursor == nil || e.At.Compare(l.cursor.readingAt()) > 0 && matchAny(l.cursor.Topics, e.Topic) {
		fate.State, fate.Reason = Pending, "the webhook has not reached the event yet"
	} else if !matchAny(l.cursor.Topics, e.Topic) {
		fate.Reason = "the event's topic is not in the webhook's topics"
	}
	return fate, nil
}

// mustMarshal returns the JSON encoding of v. It panics on an error, which the ledger's types can't cause.
func mustMarshal(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("webhook: encode %T: %v", v, err))
	}
	return b
}

// Need describes the events that a webhook still needs from the log: those of Topics (names or globs) after the
// position After. It also needs the events that its ledger refers to.
type Need struct {
	Topics []string
	After  events.Position
	Idle   bool // it consumes no events at present: it is paused, disabled or failing
	// FailingSince is set if failures are the only reason for Idle.
	FailingSince time.Time
}

// needEverything returns the Need of a webhook whose topics are unknown.
func needEverything(after events.Position) Need { return Need{Topics: []string{"*"}, After: after} }

// NeedsOf derives a webhook's needs from its spec and its cursor. created is the revision at which the webhook was
// created, and cursor is nil if it has never run. While the spec is invalid, the last valid one keeps running, so the
// cursor's topics are needed too. A webhook with an external source needs nothing.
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
		n.After, n.Idle, n.FailingSince = cursor.After, cursor.Idle, cursor.FailingSince
	case fields.Start == startOldest:
		n.After = events.Position{}
	}
	if fields.Paused {
		n.Idle, n.FailingSince = true, time.Time{}
	}
	if err == nil && len(fields.Topics) > 0 {
		n.Topics = fields.Topics
	}
	if _, err := parseSpec(spec); err != nil && !cluster.IsTolerated(err) {
		n.Idle, n.FailingSince = true, time.Time{} // the invalid spec consumes nothing
		if cursor != nil {
			return []Need{n, *cursor}
		}
	}
	return []Need{n}
}

// Entry is the part of one ledger entry that matters for trimming the log.
type Entry struct {
	Cursor *Need    // set if the entry is the cursor
	Refs   []string // the refs of the events that the entry refers to
}

// ReadEntry decodes one entry of a webhook's state. A malformed cursor needs all events until an operator fixes it.
func ReadEntry(name string, value []byte) Entry {
	if name == cursorName {
		var c cursor
		if json.Unmarshal(value, &c) != nil {
			n := needEverything(events.Position{})
			return Entry{Cursor: &n}
		}
		e := Entry{Cursor: &Need{Topics: c.Topics, After: c.readingAt(), Idle: c.Disabled != nil || !c.FailingSince.IsZero()}}
		if c.Disabled == nil {
			e.Cursor.FailingSince = c.FailingSince
			if len(c.Taken) > 0 && !c.FailingSince.IsZero() && !c.QuotaAt.IsZero() {
				e.Cursor.FailingSince, e.Cursor.Idle = c.QuotaAt, time.Now().After(c.QuotaAt)
			}
		}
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
