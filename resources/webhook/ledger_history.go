package webhook

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/state"
)

// selection is the rule by which a webhook selected events from one range of the log. A new selection starts when the
// spec's topics, event_types or filter change, and when a replay rewinds the log. The ledger retains the latest ones,
// so that Operator.Find can derive the fate of a settled event without a record for each event.
type selection struct {
	After  events.Position `json:"after"`
	Until  events.Position `json:"until,omitzero"` // for the current selection, the cursor applies instead
	Topics []string        `json:"topics,omitempty"`
	Types  []string        `json:"event_types,omitempty"`
	Filter string          `json:"filter,omitempty"`
	Masks  []mask          `json:"masks,omitempty"`

	Exclusions []exclusion `json:"exclusions,omitempty"` // older releases ignore them
}

// mask excludes events in the range (After, Until] from a selection. Normally it excludes those whose topic matches
// Topics, because they were consumed before. With Others it excludes those whose topic doesn't match, because that
// topic was added later.
type mask struct {
	After  events.Position `json:"after,omitzero"`
	Until  events.Position `json:"until"`
	Topics []string        `json:"topics"`
	Others bool            `json:"others,omitempty"`
}

// history is the value of the ledger entry "selections".
type history struct {
	// Forgotten is the position up to which the record is incomplete: an older release has held the webhook, or a
	// limit was reached.
	Forgotten  events.Position `json:"forgotten,omitzero"`
	Selections []selection     `json:"selections"`      // oldest first
	Skips      []skip          `json:"skips,omitempty"` // oldest first
}

const (
	maxSelections = 32
	maxMasks      = 16
)

// matchAny reports whether name matches one of globs.
func matchAny(globs []string, name string) bool {
	return slices.ContainsFunc(globs, func(g string) bool { return events.Match(g, name) })
}

// newSelection returns the spec's rule for the log after a position.
func (s *spec) newSelection(after events.Position) selection {
	return selection{After: after, Topics: s.Topics, Types: s.EventTypes, Filter: s.Filter.String()}
}

// findMask returns the mask that excludes an event, or nil.
func (s *selection) findMask(topic string, at events.Position) *mask {
	for i, m := range s.Masks {
		if at.Compare(m.After) > 0 && at.Compare(m.Until) <= 0 && matchAny(m.Topics, topic) != m.Others {
			return &s.Masks[i]
		}
	}
	return nil
}

// current returns the selection in use.
func (h *history) current() *selection { return &h.Selections[len(h.Selections)-1] }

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

// forget marks the history as incomplete up to a position.
func (h *history) forget(until events.Position) {
	if until.Compare(h.Forgotten) > 0 {
		h.Forgotten = until
	}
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

// findTopicsAdded returns the position at which the spec gained the topics that old lacks. The spec may have been put
// several times since the revision last, for example while the webhook was paused. If etcd has compacted those
// versions, the result is the earliest possible position, which loses no event.
func (sc *scope) findTopicsAdded(ctx context.Context, old []string, last int64) (events.Position, error) {
	added, rev := subtract(sc.spec.Topics, old), sc.claim.SpecRev
	for len(added) > 0 && sc.spec.Start == startNow {
		before, err := sc.runState.ReadSpecAt(ctx, rev-1)
		switch {
		case errors.Is(err, lease.ErrForgotten):
			return events.Position{Rev: last}, nil
		case err != nil:
			return events.Position{}, err
		}
		var earlier struct {
			Topics []string `json:"topics"`
		}
		invalid := json.Unmarshal(before.Value, &earlier) != nil
		if before.Rev <= last || !invalid && len(subtract(added, earlier.Topics)) == len(added) {
			break
		}
		rev = before.Rev
	}
	return events.Position{Rev: rev}, nil
}

// note records the fate of a settled event that differs from what the selections imply: the event was dropped, or an
// operator replayed it by name.
type note struct {
	State  State     `json:"state"` // Dropped, Delivered or, with Gone, Unknown; an entry of the event takes precedence
	Since  time.Time `json:"since"`
	Reason string    `json:"reason,omitempty"`
	Epoch  int64     `json:"epoch,string,omitempty"` // like entry.Epoch
	Gone   bool      `json:"gone,omitempty"`         // the source no longer has the event
}

// maxNotes limits the notes of a webhook. Beyond it, the oldest part of the history is forgotten.
const maxNotes = 10_000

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
		_, _, at, _ := events.ParseRef(l.notes.refs[0])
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
