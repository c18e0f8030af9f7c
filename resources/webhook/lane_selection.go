package webhook

import (
	"container/heap"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/metrics"
)

// furthestPosition returns the furthest position that the lane has reached for any of its topics. It is after
// l.position while the lane catches up on an added topic.
func (l *lane) furthestPosition() events.Position {
	furthest := l.position
	for _, m := range l.history.current().Masks {
		if !m.Others && m.Until.Compare(furthest) > 0 {
			furthest = m.Until
		}
	}
	return furthest
}

// startSelection ends the current selection, and continues after a position with the spec's rule.
func (l *lane) startSelection(after events.Position, masks []mask) {
	h := &l.history
	h.current().Until = l.position
	exclusions := clipExclusions(h.current().Exclusions, l.position)
	if len(h.Selections) == maxSelections {
		h.forget(h.Selections[0].Until)
		h.Selections = h.Selections[1:]
	}
	h.Selections = append(h.Selections, l.spec.newSelection(after))
	h.current().Masks = masks[max(0, len(masks)-maxMasks):]
	h.current().Exclusions = exclusions[max(0, len(exclusions)-maxMasks):]
	l.position, l.cursorDirty, l.historyChanged = after, true, true
}

// adoptSpec starts a new selection if the spec selects other events than the current selection. A topic that the spec
// has added follows the start field: it starts with its oldest event, or after the position added.
func (l *lane) adoptSpec(added events.Position) {
	old := l.history.current()
	if slices.Equal(old.Topics, l.spec.Topics) && slices.Equal(old.Types, l.spec.EventTypes) && old.Filter == l.spec.Filter.String() {
		return
	}
	// A mask that the lane has passed still matters if it names a removed topic, which may be added again.
	masks := slices.DeleteFunc(slices.Clone(old.Masks), func(m mask) bool {
		return m.Until.Compare(l.position) <= 0 && (m.Others || len(subtract(m.Topics, old.Topics)) == 0)
	})
	after, grown := l.position, len(subtract(l.spec.Topics, old.Topics)) > 0
	switch {
	case slices.Equal(old.Topics, l.spec.Topics):
	case l.spec.Start == startOldest:
		masks = append(masks, mask{Until: l.position, Topics: old.Topics})
		if grown {
			after, l.replay = events.Position{}, nil
		}
	case grown:
		masks = append(masks, mask{Until: added, Topics: old.Topics, Others: true})
	}
	l.startSelection(after, masks)
}

// subtract returns the topics that are not among others.
func subtract(topics, others []string) []string {
	return slices.DeleteFunc(slices.Clone(topics), func(t string) bool { return slices.Contains(others, t) })
}

// replayMasks returns the masks for a replay of the range (after, until]. All other events consumed so far stay
// excluded. A nil until is the end of the log.
func (l *lane) replayMasks(after events.Position, until *events.Position) (masks []mask) {
	taken := mask{Until: l.position, Topics: l.spec.Topics}
	if len(taken.Topics) == 0 {
		taken.Topics = []string{"*"}
	}
	for _, m := range append(slices.Clone(l.history.current().Masks), taken) {
		before, later := m, m
		if after.Compare(m.Until) < 0 {
			before.Until = after
		}
		if before.Until.Compare(l.position) > 0 {
			masks = append(masks, before)
		}
		if until == nil || until.Compare(m.Until) >= 0 {
			continue
		}
		if until.Compare(m.After) > 0 {
			later.After = *until
		}
		masks = append(masks, later)
	}
	return masks
}

// maxNotes limits the notes of a webhook. Beyond it, the oldest part of the history is forgotten.
const maxNotes = 10_000

// note records the fate of a settled event that differs from what the selections imply: the event was dropped, or an
// operator replayed it by name.
type note struct {
	State  State     `json:"state"` // Dropped, Delivered or, with Gone, Unknown; an entry of the event takes precedence
	Since  time.Time `json:"since"`
	Reason string    `json:"reason,omitempty"`
	Epoch  int64     `json:"epoch,string,omitempty"` // like entry.Epoch
	Gone   bool      `json:"gone,omitempty"`         // the source no longer has the event
}

// notes is the in-memory index of the ledger's notes.
type notes struct {
	byRef map[string]note // without Reason, to save memory
	refs  []string        // in log order
}

// writeNote queues the write of a note for the event ref. Beyond maxNotes it deletes the oldest note, and marks the
// history up to that event as incomplete.
func (l *lane) writeNote(ref string, n note) {
	l.changes[ref] = append(l.changes[ref], state.Change{Name: notesDir + ref, Value: mustMarshal(n)})
	if i, found := slices.BinarySearch(l.notes.refs, ref); !found {
		l.notes.refs = slices.Insert(l.notes.refs, i, ref)
	}
	n.Reason = ""
	l.notes.byRef[ref] = n
	if len(l.notes.refs) > maxNotes {
		_, _, at, _ := eventlog.ParseRef(l.notes.refs[0])
		l.deleteNote(l.notes.refs[0])
		l.history.forget(at)
		l.historyChanged, l.cursorDirty = true, true
	}
}

// deleteNote deletes the note of an event, if it has one.
func (l *lane) deleteNote(ref string) {
	if i, found := slices.BinarySearch(l.notes.refs, ref); found {
		l.notes.refs = slices.Delete(l.notes.refs, i, i+1)
		delete(l.notes.byRef, ref)
		l.queueDelete(ref, notesDir)
	}
}

// expireNotes deletes the oldest notes while their events have left the log.
func (l *lane) expireNotes(gone func(ref string) bool) {
	for len(l.notes.refs) > 0 && len(l.changes) < maxChanges && gone(l.notes.refs[0]) {
		l.deleteNote(l.notes.refs[0])
	}
}

// withhold makes d a dead letter because of an errWithheld error, and cancels its attempt or probe. The throttle
// doesn't count a failure, because the receiver was not called. d must not be in the due heap.
func (l *lane) withhold(d *delivery, cause error, now time.Time) {
	if l.active[d.ref] != nil && !d.needsProbe() {
		d.attempt--
	}
	delete(l.active, d.ref)
	l.cursorDirty = true
	l.deleteNote(d.ref) // a replay has noted the event as delivered
	l.putWithheld(d, cause, now)
	l.markSettled(d, metrics.FateDead, now)
}

// putWithheld queues the write of the dead letter for a withheld event.
func (l *lane) putWithheld(d *delivery, cause error, since time.Time) {
	d.match, d.deadReason = matchNone, cause.Error()
	if errors.Is(cause, errInherited) {
		d.match = matchInherited
	}
	if d.dir == doubtDir {
		d.deadReason += "; it was in doubt, so an earlier attempt may have arrived"
	}
	l.putEntry(d, deadDir, entry{Since: since, Reason: d.deadReason})
}

// deadLetterUnfiltered makes a dead letter of an event on which the filter or the ordering key can't be evaluated. Only
// in the first case is the event withheld.
func (l *lane) deadLetterUnfiltered(e events.Event, cause error, now time.Time) {
	d := &delivery{ref: e.Ref(), match: l.rule, deadReason: cause.Error()}
	if l.unsettled[d.ref] != nil || l.active[d.ref] != nil { // the log is read again
		l.advancePast(e, now)
		return
	}
	d.firstAttemptAt = l.deleteDeadLetter(d.ref)
	if err := l.spec.checkContent(&e); err != nil {
		l.putWithheld(d, err, now)
	} else {
		l.putEntry(d, deadDir, entry{Since: now, Reason: d.deadReason})
	}
	l.skip(e, now)
	l.onFate(metrics.FateDead, d)
}

// settleDeselected handles an unacknowledged message whose subject an edit has excluded. If the stream would delete it,
// and the ledger has no record of it, it is withheld.
func (l *lane) settleDeselected(ref string, now time.Time) {
	_, hasNote := l.notes.byRef[ref]
	if l.checkpoints.current.KeepsAcked || hasNote || l.isDead(ref) || l.unsettled[ref] != nil || l.active[ref] != nil {
		l.queueAck(ref)
		return
	}
	l.withhold(&delivery{ref: ref}, errOtherSubject, now)
}

// withholdAll records why events are withheld; causes is keyed by ref. An event that is active, or behind another with
// its ordering key, is left to its own attempt. An event without an entry keeps its fate.
func (l *lane) withholdAll(causes map[string]error, now time.Time) {
	for _, ref := range slices.Sorted(maps.Keys(causes)) {
		if b, isDead := l.deadLetters.find(ref); isDead && b.match != matchNone && b.match != matchInherited {
			l.putWithheld(&delivery{ref: ref, firstAttemptAt: l.deleteDeadLetter(ref)}, causes[ref], now)
		}
		if d := l.unsettled[ref]; d != nil && l.active[ref] == nil && l.isFirstOfKey(d) {
			if i := slices.Index(l.due, d); i >= 0 {
				heap.Remove(&l.due, i)
			}
			l.withhold(d, causes[ref], now)
		}
	}
}

// listCandidates returns the events that a selects by state or by name, except those that have changed since the
// operator saw them.
func (l *lane) listCandidates(a Ask) (all []candidate) {
	switch {
	case a.Seen != nil:
		for _, seen := range a.Seen {
			if current, m := l.sightEvent(seen.Event); current.equals(seen) {
				all = append(all, newCandidate(seen.Event, m, a.Named))
			}
		}
	case a.All == Dead:
		for b := range l.deadLetters.all() {
			all = append(all, candidate{b.ref, b.match})
		}
	case a.All != "":
		dir := a.All.dir()
		for ref, d := range l.unsettled {
			if d.dir == dir {
				all = append(all, candidate{ref, d.match})
			}
		}
	case a.Event != "":
		all = []candidate{l.findCandidate(a.Event)}
	}
	return all
}

// findCandidate returns the event ref for a replay by name.
func (l *lane) findCandidate(ref string) candidate {
	_, m := l.sightEvent(ref)
	return newCandidate(ref, m, true)
}
