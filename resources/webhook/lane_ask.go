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
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/state"
)

// Ask is an operator's request to the holder of a webhook. It is stored as JSON below asks/webhook/<id>/.
type Ask struct {
	Do Action `json:"do"`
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

// Action is the operation that an Ask requests.
type Action string

// The actions of an Ask.
const (
	Replay Action = "replay" // send the event now, whatever its state, if the spec selects it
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
	} else if a.Do == Replay {
		l.pacer.openUntil = time.Time{} // an open breaker tries one event now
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
	case a.Do == Replay && a.All == "" && a.Event != "" && l.isGone(a.Event):
		return 0, fmt.Errorf("replay event %s: %w", a.Event, errGone)
	case a.All == Dead:
		for _, b := range slices.Clone(l.deadLetters) {
			if a.Do == Drop || !l.isGone(b.ref) && withheld[b.ref] == nil {
				l.applyToSettled(candidate{b.ref, b.match}, a.Do, now)
				n++
			}
		}
		return n, nil
	case a.All == Waiting || a.All == InDoubt:
		return l.applyToAll(a.All, a.Do, now), nil
	case withheld[a.Event] != nil:
		return 0, nil
	case a.Event != "":
		return 1, l.applyToEvent(a.Event, a.Do, now)
	case a.Do == Replay && a.After != nil:
		return 0, l.rewind(*a.After, a.Until)
	}
	return 0, errors.New(`parse operator request: want {"do": "replay" or "drop"} with "event": <ref>, or with "all": "waiting", "in_doubt" or "dead"; or {"do": "replay", "after": {"rev": …}}`)
}

// applyToEvent replays or drops the event ref. It fails if the event is being sent or is behind another with the same
// ordering key.
func (l *lane) applyToEvent(ref string, do Action, now time.Time) error {
	if _, _, _, err := eventlog.ParseRef(ref); err != nil {
		return err
	}
	switch d := l.unsettled[ref]; {
	case l.active[ref] != nil:
		return fmt.Errorf("%s event %s: the event is being sent; try again when the attempt has ended", do, ref)
	case d != nil && !l.isFirstOfKey(d):
		return fmt.Errorf("%s event %s: an earlier event with the same ordering key is not settled", do, ref)
	case d != nil:
		l.applyToUnsettled(d, do, now)
	case l.isDead(ref) || do == Replay:
		l.applyToSettled(l.findCandidate(ref), do, now)
	default:
		return fmt.Errorf("drop event %s: the event is neither in doubt, waiting nor dead", ref)
	}
	return nil
}

// applyToAll replays or drops all events in state s, which is Waiting or InDoubt, in log order, and returns their
// number. It skips events that are being sent or probed, and those behind them with the same ordering key, which
// proceed by themselves. A replay doesn't count an event that is gone: it stays in doubt, or becomes a dead letter.
func (l *lane) applyToAll(s State, do Action, now time.Time) (n int) {
	var all []*delivery
	for _, d := range l.unsettled {
		if d.dir == s.dir() {
			all = append(all, d)
		}
	}
	slices.SortFunc(all, func(a, b *delivery) int { return strings.Compare(a.ref, b.ref) })
	for _, d := range all {
		gone := do == Replay && l.isGone(d.ref)
		if l.active[d.ref] != nil || !l.isFirstOfKey(d) || gone && s == InDoubt {
			continue
		}
		l.applyToUnsettled(d, do, now)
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
