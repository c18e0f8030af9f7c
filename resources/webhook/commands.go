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

// byOperator is the reason in the note of an event that an operator has dropped.
const byOperator = "dropped by an operator"

// answer does what an operator asks, unless that was done before, and records the result for the operator.
func (l *lane) answer(ask state.Ask, now time.Time) error {
	if slices.ContainsFunc(l.answers, func(a answer) bool { return a.Rev == ask.Rev }) {
		return nil // done before; its key is about to be deleted
	}
	var a Ask
	var r report
	done := answer{Rev: ask.Rev}
	err := json.Unmarshal(ask.Value, &a)
	switch {
	case err != nil:
	case a.Do != actionReport:
		done.Events, err = l.do(a, now)
	case json.Unmarshal(ask.Value, &r) == nil:
		l.applyReport(r, now)
		l.stale = true
		return nil // nobody waits for an answer, and a second copy changes nothing
	}
	if err != nil {
		done.Error = err.Error()
	}
	if len(l.answers) == answersKept {
		l.answers = slices.Delete(l.answers, 0, 1)
	}
	l.answers, l.stale = append(l.answers, done), true
	return err
}

// do does what an operator asks. n is how many events that was about, 0 if it isn't known.
func (l *lane) do(a Ask, now time.Time) (n int, err error) {
	switch {
	case a.Do != Replay && a.Do != Drop:
	case a.All == Dead:
		n = len(l.dead)
		for _, b := range slices.Clone(l.dead) {
			l.exhume(b.ref, a.Do, now)
		}
		return n, nil
	case a.All == Waiting || a.All == InDoubt:
		return l.resolveAll(a.All, a.Do, now), nil
	case a.Event != "":
		return 1, l.decide(a.Event, a.Do, now)
	case a.Do == Replay && a.After != nil:
		return 0, l.rewind(*a.After, a.Until)
	}
	return 0, errors.New(`read ask: want {"do": "replay" or "drop"} with "event": its ref, or with "all": "waiting", "in_doubt" or "dead"; or {"do": "replay", "after": {"rev": …}}`)
}

// decide replays or drops one event.
func (l *lane) decide(ref string, do Action, now time.Time) error {
	if _, _, _, err := events.ParseRef(ref); err != nil {
		return err
	}
	_, dead := l.graves[ref]
	switch d := l.kept[ref]; {
	case l.active[ref] != nil:
		return fmt.Errorf("%s event %s: it is being sent; look again when that has ended", do, ref)
	case d != nil && !l.first(d):
		return fmt.Errorf("%s event %s: an event before it with the same key is not settled", do, ref)
	case d != nil:
		l.resolve(d, do, now)
	case dead || do == Replay:
		l.exhume(ref, do, now)
	default:
		return fmt.Errorf("drop event %s: it is neither in doubt, nor waiting, nor dead", ref)
	}
	return nil
}

// resolveAll replays or drops everything that waits or is in doubt, in the order of the log, and returns how many
// events that were. It leaves out events that are being sent or asked about, and those behind them with the same key:
// these go on by themselves.
func (l *lane) resolveAll(s State, do Action, now time.Time) (n int) {
	var all []*delivery
	for _, d := range l.kept {
		if d.dir == s.dir() {
			all = append(all, d)
		}
	}
	slices.SortFunc(all, func(a, b *delivery) int { return strings.Compare(a.ref, b.ref) })
	for _, d := range all {
		if l.active[d.ref] == nil && l.first(d) {
			l.resolve(d, do, now)
			n++
		}
	}
	return n
}

// resolve replays or drops an event that waits or is in doubt.
func (l *lane) resolve(d *delivery, do Action, now time.Time) {
	if i := slices.Index(l.due, d); i >= 0 {
		heap.Remove(&l.due, i)
	}
	d.leftBy = 0
	if do == Drop {
		l.drop(d, byOperator, now)
		return
	}
	d.attempt, d.due = 0, now
	l.put(d, waitingDir, entry{Since: now, Next: now, Reason: "replayed"})
	l.rouse(d, now)
}

// exhume replays or drops a dead letter, or replays an event that was settled.
func (l *lane) exhume(ref string, do Action, now time.Time) {
	d := &delivery{ref: ref, key: ref, first: l.unbury(ref)} // a key of its own: it is late for any order
	if do == Drop {
		l.writeNote(ref, note{State: Dropped, Since: now, Reason: byOperator})
		l.tell(resources.FateDropped, d)
		return
	}
	l.writeNote(ref, note{State: Delivered, Since: now, Reason: "replayed by an operator"}) // no selection may have chosen it
	l.line(d)
	l.put(d, waitingDir, entry{Since: now, Next: now, Reason: "replayed"})
	l.rouse(d, now)
}

// rewind reads the log again from a position.
func (l *lane) rewind(after events.Position, until *events.Position) error {
	taken := l.takenUpTo()
	if after.Compare(taken) > 0 {
		return fmt.Errorf("replay what is after %s: the log is taken up to %s only, and nothing in between was delivered yet", after, taken)
	}
	masks, catchingUp := l.unmask(after, until), taken != l.at && l.rerun == nil
	l.rerun = nil
	if until != nil && until.Compare(taken) < 0 && !catchingUp {
		l.rerun = &rerun{*until, taken}
	}
	if after.Compare(l.at) > 0 {
		after = l.at
	}
	l.startSelection(after, masks)
	l.queue, l.rewound = nil, true
	return nil
}

// restart begins a log from its first event, after the webhook's source has changed.
func (l *lane) restart() {
	l.startLog(events.Position{})
	l.queue, l.rewound = nil, true
}
