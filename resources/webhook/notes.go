package webhook

import (
	"slices"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/state"
)

// note records the fate of a settled event that differs from what the selections imply: the event was dropped, or an
// operator replayed it by name.
type note struct {
	State  State     `json:"state"` // Dropped or Delivered; an entry of the event takes precedence
	Since  time.Time `json:"since"`
	Reason string    `json:"reason,omitempty"`
	Epoch  int64     `json:"epoch,string,omitempty"` // as entry.Epoch
}

// maxNotes limits the notes of a webhook. Beyond it, the oldest part of the history is forgotten.
const maxNotes = 10_000

// notes are the notes in the ledger.
type notes struct {
	byRef map[string]note // without Reason, to save memory
	refs  []string        // in the order of the log
}

// writeNote stores a note for an event.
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
