package webhook

import (
	"container/heap"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/state"
)

// Ask is what an operator asks the holder of a webhook to do: the JSON of a key below asks/webhook/<id>/.
type Ask struct {
	Do Action `json:"do"`
	// Event is the ref of the one event to replay or drop: in doubt, dead, waiting, or, to replay, delivered before.
	Event string `json:"event,omitempty"`
	// All is one of the States that events are kept in, to replay or drop all that are there.
	All State `json:"all,omitempty"`
	// After, to replay, is a position in the log: everything after it that isn't being delivered already is delivered
	// once more.
	After *events.Position `json:"after,omitempty"`
	// Until is the last event to replay; nil: all up to the new ones.
	Until *events.Position `json:"until,omitempty"`
}

// Action is what is to be done.
type Action string

// The actions that an Ask may have.
const (
	Replay Action = "replay" // send it, now and whatever has happened to it
	Drop   Action = "drop"   // forget it
)

// reasonDroppedByOperator is the reason in the note of an event that an operator has dropped.
const reasonDroppedByOperator = "dropped by an operator"

// handleAsk does what an operator asks, unless that was done before, and records the result for the operator.
func (l *lane) handleAsk(ask state.Ask, now time.Time) error {
	if slices.ContainsFunc(l.askResults, func(a askResult) bool { return a.Rev == ask.Rev }) {
		return nil // done before; its key is about to be deleted
	}
	var a Ask
	var r outcomeReport
	done := askResult{Rev: ask.Rev}
	err := json.Unmarshal(ask.Value, &a)
	switch {
	case err != nil:
	case a.Do != actionReport:
		done.Events, err = l.applyAsk(a, now)
	case json.Unmarshal(ask.Value, &r) == nil:
		l.applyReport(r, now)
		l.cursorDirty = true
		return nil // nobody waits for an answer, and a second copy changes nothing
	}
	if err != nil {
		done.Error = err.Error()
	}
	if len(l.askResults) == maxAskResults {
		l.askResults = slices.Delete(l.askResults, 0, 1)
	}
	l.askResults, l.cursorDirty = append(l.askResults, done), true
	return err
}

// applyAsk does what an operator asks. n is how many events that was about, 0 if it isn't known.
func (l *lane) applyAsk(a Ask, now time.Time) (n int, err error) {
	switch {
	case a.Do != Replay && a.Do != Drop:
	case a.All == Dead:
		n = len(l.deadLetters)
		for _, b := range slices.Clone(l.deadLetters) {
			l.applyToSettled(b.ref, a.Do, now)
		}
		return n, nil
	case a.All == Waiting || a.All == InDoubt:
		return l.applyToAll(a.All, a.Do, now), nil
	case a.Event != "":
		return 1, l.applyToEvent(a.Event, a.Do, now)
	case a.Do == Replay && a.After != nil:
		return 0, l.rewind(*a.After, a.Until)
	}
	return 0, errors.New(`read ask: want {"do": "replay" or "drop"} with "event": its ref, or with "all": "waiting", "in_doubt" or "dead"; or {"do": "replay", "after": {"rev": …}}`)
}

// applyToEvent replays or drops one event.
func (l *lane) applyToEvent(ref string, do Action, now time.Time) error {
	if _, _, _, err := events.ParseRef(ref); err != nil {
		return err
	}
	_, dead := l.firstAttempt[ref]
	switch d := l.unsettled[ref]; {
	case l.active[ref] != nil:
		return fmt.Errorf("%s event %s: it is being sent; look again when that has ended", do, ref)
	case d != nil && !l.isFirstOfKey(d):
		return fmt.Errorf("%s event %s: an event before it with the same key is not settled", do, ref)
	case d != nil:
		l.applyToUnsettled(d, do, now)
	case dead || do == Replay:
		l.applyToSettled(ref, do, now)
	default:
		return fmt.Errorf("drop event %s: it is neither in doubt, nor waiting, nor dead", ref)
	}
	return nil
}

// applyToAll replays or drops everything that waits or is in doubt, in the order of the log, and returns how many
// events that were. It leaves out events that are being sent or asked about, and those behind them with the same key:
// these go on by themselves.
func (l *lane) applyToAll(s State, do Action, now time.Time) (n int) {
	var all []*delivery
	for _, d := range l.unsettled {
		if d.dir == s.dir() {
			all = append(all, d)
		}
	}
	slices.SortFunc(all, func(a, b *delivery) int { return strings.Compare(a.ref, b.ref) })
	for _, d := range all {
		if l.active[d.ref] == nil && l.isFirstOfKey(d) {
			l.applyToUnsettled(d, do, now)
			n++
		}
	}
	return n
}

// applyToUnsettled replays or drops an event that waits or is in doubt.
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

// applyToSettled replays or drops a dead letter, or replays an event that was settled.
func (l *lane) applyToSettled(ref string, do Action, now time.Time) {
	d := &delivery{ref: ref, key: ref, firstAttemptAt: l.deleteDeadLetter(ref)} // a key of its own: it is late for any order
	if do == Drop {
		l.writeNote(ref, note{State: Dropped, Since: now, Reason: reasonDroppedByOperator})
		l.onFate(resources.FateDropped, d)
		return
	}
	l.writeNote(ref, note{State: Delivered, Since: now, Reason: "replayed by an operator"}) // no selection may have chosen it
	l.addToKeyQueue(d)
	l.putEntry(d, waitingDir, entry{Since: now, Next: now, Reason: "replayed"})
	l.schedule(d, now)
}

// rewind reads the log again from a position.
func (l *lane) rewind(after events.Position, until *events.Position) error {
	taken := l.furthestPosition()
	if after.Compare(taken) > 0 {
		return fmt.Errorf("replay what is after %s: the log is taken up to %s only, and nothing in between was delivered yet", after, taken)
	}
	masks, catchingUp := l.replayMasks(after, until), taken != l.position && l.replay == nil
	l.replay = nil
	if until != nil && until.Compare(taken) < 0 && !catchingUp {
		l.replay = &replayRange{*until, taken}
	}
	if after.Compare(l.position) > 0 {
		after = l.position
	}
	l.startSelection(after, masks)
	l.queue, l.needsSeek = nil, true
	return nil
}

// restartLog begins a log from its first event, after the webhook's source has changed.
func (l *lane) restartLog() {
	l.startLog(events.Position{})
	l.queue, l.needsSeek = nil, true
}
