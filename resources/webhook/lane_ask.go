package webhook

import (
	"cmp"
	"container/heap"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/state"
)

// Ask is an operator's request to the holder of a webhook. It is stored as JSON below asks/webhook/<id>/.
type Ask struct {
	Do Action `json:"do"`
	// Seen lists the events to replay or drop, as the operator has seen them. Those that have changed since are left
	// alone, so of two operators only the first decides. An Operator always sends Seen instead of Event and All.
	Seen []sighting `json:"seen,omitzero"`
	// Named means that the operator chose the events of Seen by name. To leave one of them alone is then an error.
	Named bool `json:"named,omitempty"`
	// Event is the ref of a single event to replay or drop. It must be in doubt, dead or waiting; for a replay it may
	// also have been delivered.
	Event string `json:"event,omitempty"`
	// All selects every event in one state: Waiting, InDoubt or Dead.
	All State `json:"all,omitempty"`
	// After is a position in the log, for a replay. Every later event is delivered again, unless its delivery is
	// already in progress.
	After *events.Position `json:"after,omitempty"`
	// Until is the position of the last event to replay. If nil, the replay continues to the end of the log.
	Until *events.Position `json:"until,omitempty"`
}

// sighting is the state of an event at some moment.
type sighting struct {
	Event string `json:"event"`           // the event's ref
	State State  `json:"state,omitempty"` // empty if the event is settled, and no dead letter
	// Since is that of the event's entry. It tells a dead letter or an event in doubt from one that has been replayed
	// and has failed again. It is zero if it is unknown, and for a waiting event, whose entry each retry rewrites.
	Since time.Time `json:"since,omitzero"`

	stored cluster.Guard // the entry that the Operator has read, if there is one
}

// equals reports whether s and other show an event in the same state.
func (s sighting) equals(other sighting) bool {
	return s.State == other.State && (s.Since.IsZero() || other.Since.IsZero() || s.Since.Equal(other.Since))
}

// sightEvent returns the present state of the event ref, and the match of its entry.
func (l *lane) sightEvent(ref string) (sighting, match) {
	switch d := l.unsettled[ref]; {
	case d != nil && d.dir == doubtDir:
		return sighting{Event: ref, State: InDoubt, Since: d.since}, d.match
	case d != nil:
		return sighting{Event: ref, State: Waiting}, d.match
	case l.active[ref] != nil:
		return sighting{Event: ref, State: Sending}, ""
	case l.isDead(ref):
		b, _ := l.deadLetters.find(ref)
		return sighting{Event: ref, State: Dead, Since: b.since}, b.match
	}
	return sighting{Event: ref}, ""
}

// Action is the operation that an Ask requests.
type Action string

// The actions of an Ask.
const (
	Replay Action = "replay" // send the event now, if the spec selects it
	Drop   Action = "drop"   // discard the event
)

// reasonDroppedByOperator is the reason in the note of an event that an operator has dropped.
const reasonDroppedByOperator = "dropped by an operator"

// handleAsk carries out an operator request or an outcomeReport, and records the result for the operator in the cursor.
// It ignores a request whose result is already recorded. found is the lookup of a replay's events.
func (l *lane) handleAsk(ask state.Ask, found lookup, now time.Time) error {
	if slices.ContainsFunc(l.askResults, func(a askResult) bool { return a.Rev == ask.Rev }) {
		return nil // already handled; its key is about to be deleted
	}
	var a Ask
	var r outcomeReport
	done := askResult{Rev: ask.Rev, Withheld: len(found.withheld), Unchecked: found.unchecked, Gone: len(found.gone)}
	err := json.Unmarshal(ask.Value, &a)
	switch {
	case err != nil:
	case a.Do != actionReport:
		done.Events, err = l.applyAsk(a, found.withheld, now)
	case json.Unmarshal(ask.Value, &r) == nil:
		l.applyReport(r, now)
		l.cursorDirty = true
		return nil // a report needs no result, and applying it twice changes nothing
	}
	if err != nil {
		done.Error = err.Error()
	}
	if a.Do == Replay && (err == nil || done.Events > 0) {
		l.throttle.openUntil = time.Time{} // an open breaker tries one event now
	}
	if len(l.askResults) == maxAskResults {
		l.askResults = slices.Delete(l.askResults, 0, 1)
	}
	l.askResults, l.cursorDirty = append(l.askResults, done), true
	return err
}

// applyAsk replays or drops the events that a selects, except those whose refs are in withheld. n is their number, or
// 0 if it is unknown.
func (l *lane) applyAsk(a Ask, withheld map[string]error, now time.Time) (n int, err error) {
	switch {
	case a.Do != Replay && a.Do != Drop:
	case a.Named:
		return l.applyToNamed(a.Seen, a.Do, withheld, now)
	case a.Seen != nil || a.All.dir() != "":
		return l.applyToAll(l.listCandidates(a), a.Do, withheld, now), nil
	case a.Event != "":
		current, _ := l.sightEvent(a.Event)
		return l.applyToNamed([]sighting{current}, a.Do, withheld, now)
	case a.Do == Replay && a.After != nil:
		return 0, l.rewind(*a.After, a.Until)
	}
	return 0, errors.New(`parse operator request: want {"do": "replay" or "drop"} with "event": <ref>, or with "all": "waiting", "in_doubt" or "dead"; or {"do": "replay", "after": {"rev": …}}`)
}

// applyToNamed replays or drops the events that it can, and returns their number and the error of the first other one.
func (l *lane) applyToNamed(all []sighting, do Action, withheld map[string]error, now time.Time) (n int, first error) {
	for _, seen := range all {
		if withheld[seen.Event] != nil {
			continue
		}
		if err := l.applyToEvent(seen, do, now); err != nil {
			first = cmp.Or(first, fmt.Errorf("%s event %s: %w", do, eventName(seen.Event), err))
		} else {
			n++
		}
	}
	return n, first
}

// applyToEvent replays or drops one event. It fails if the event has changed since it was seen, is being sent, or is
// behind another with the same ordering key.
func (l *lane) applyToEvent(seen sighting, do Action, now time.Time) error {
	ref := seen.Event
	if _, _, _, err := eventlog.ParseRef(ref); err != nil {
		return err
	}
	current, _ := l.sightEvent(ref)
	if current.State == "" && seen.State != "" {
		current.State = cmp.Or(l.notes.byRef[ref].State, Delivered)
	}
	switch d := l.unsettled[ref]; {
	case do == Replay && l.isGone(ref):
		return errGone
	case l.active[ref] != nil:
		return errors.New("the event is being sent; see its state when the attempt has ended")
	case !current.equals(seen):
		return errors.New(describeChange(current.State))
	case d != nil && !l.isFirstOfKey(d):
		return errors.New("an earlier event with the same ordering key is not settled")
	case d != nil:
		l.applyToUnsettled(d, do, now)
	case l.isDead(ref) || do == Replay:
		l.applyToSettled(l.findCandidate(ref), do, now)
	default:
		return errors.New("the event is neither in doubt, waiting nor dead")
	}
	return nil
}

// describeChange tells an operator that an event has entered the state s since the operator saw it.
func describeChange(s State) string {
	switch s {
	case Delivered, Dropped, Skipped:
		return "it was " + string(s)
	case Waiting, InDoubt, Dead:
		return "it has been replayed or retried meanwhile, and is now " + strings.ReplaceAll(string(s), "_", " ")
	}
	return "it is no longer waiting, in doubt or dead, and may have been delivered"
}

// applyToAll replays or drops events that are waiting, in doubt or dead, in log order, and returns their number. It
// skips events that are being sent or probed, and those behind them with the same ordering key, which proceed by
// themselves. A replay doesn't count an event that is gone: a waiting one becomes a dead letter, and the others stay.
func (l *lane) applyToAll(all []candidate, do Action, withheld map[string]error, now time.Time) (n int) {
	slices.SortFunc(all, func(a, b candidate) int { return strings.Compare(a.ref, b.ref) })
	for _, c := range all {
		gone := do == Replay && l.isGone(c.ref)
		switch d := l.unsettled[c.ref]; {
		case d == nil && l.isDead(c.ref) && !gone && withheld[c.ref] == nil:
			l.applyToSettled(c, do, now)
		case d != nil && l.active[d.ref] == nil && l.isFirstOfKey(d) && (!gone || d.dir == waitingDir):
			l.applyToUnsettled(d, do, now)
		default:
			continue
		}
		if !gone {
			n++
		}
	}
	return n
}

// applyToUnsettled replays or drops an event that is waiting or in doubt.
func (l *lane) applyToUnsettled(d *delivery, do Action, now time.Time) {
	if i := slices.Index(l.due, d); i >= 0 {
		heap.Remove(&l.due, i)
	}
	d.orphanEpoch = 0
	if do == Drop {
		l.drop(d, reasonDroppedByOperator, now)
		return
	}
	d.attempt, d.dueAt = 0, now
	l.putEntry(d, waitingDir, entry{Since: now, Next: now, Reason: "replayed"})
	l.schedule(d, now)
}

// applyToSettled replays or drops a dead letter, or replays any other settled event.
func (l *lane) applyToSettled(c candidate, do Action, now time.Time) {
	ref := c.ref
	// its own ordering key: it is too late to keep its order
	d := &delivery{ref: ref, key: ref, match: c.match, firstAttemptAt: l.deleteDeadLetter(ref)}
	if do == Drop {
		l.drop(d, reasonDroppedByOperator, now)
		return
	}
	// it may be outside every selection
	l.writeNote(ref, note{State: Delivered, Since: now, Reason: "replayed by an operator"})
	if d.match == matchNone {
		d.match = "" // the spec may have changed
	}
	l.addToKeyQueue(d)
	l.putEntry(d, waitingDir, entry{Since: now, Next: now, Reason: "replayed"})
	l.schedule(d, now)
}

// rewind makes the lane deliver the events in the range (after, until] again. A nil until is the end of the log.
func (l *lane) rewind(after events.Position, until *events.Position) error {
	taken := l.furthestPosition()
	if after.Compare(taken) > 0 {
		return fmt.Errorf("replay events after %s: the webhook has consumed the log only up to %s, and has delivered nothing later", after, taken)
	}
	masks, catchingUp := l.replayMasks(after, until), taken != l.position && l.replay == nil
	l.history.removeSkips(after, until)
	l.replay = nil
	if until != nil && until.Compare(taken) < 0 && !catchingUp {
		l.replay = &replayRange{*until, taken}
	}
	if after.Compare(l.position) > 0 {
		after = l.position
	}
	l.startSelection(after, masks)
	l.history.current().liftExclusions(until)
	l.queue, l.needsSeek = nil, true
	return nil
}

const (
	actionTest Action = "test"
	// headerTest marks the request of a test event.
	headerTest = "Drm-Test"
	// maxTestResults is the number of test event results that the ledger retains.
	maxTestResults = 8
	// answerMargin is the time that a holder needs to store the result of a test event.
	answerMargin = time.Second
)
