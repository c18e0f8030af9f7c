package webhook

import (
	"errors"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/state"
)

// record is one transaction, and what may be done once it is committed.
type record struct {
	changes []state.Change
	cursor  bool     // it has the cursor, and with that all intents so far
	settled []string // refs of events that are done with then
}

// record returns the next transaction, without changes if there is nothing to write. The cursor comes with the last of
// the entries, never before: it says that everything up to its position is stored.
func (l *lane) record(now time.Time) (r record) {
	lazy := l.skips >= skipsKept || l.skips > 0 && now.Sub(l.skipped) >= skipPause
	if len(l.changes) == 0 && !l.stale && !lazy {
		r.settled, l.settled = l.settled, nil
		return r
	}
	for ref, changes := range l.changes {
		if len(r.changes)+len(changes) > maxChanges {
			return r
		}
		r.changes = append(r.changes, lastOfEach(changes)...)
		delete(l.changes, ref)
	}
	if l.historyChanged {
		r.changes = append(r.changes, state.Change{Name: selectionsName, Value: encode(l.history)})
	}
	r.cursor, l.historyChanged = true, false
	r.changes = append(r.changes, state.Change{Name: cursorName, Value: encodeCursor(l.cursor())})
	l.stale, l.skips = false, 0
	r.settled, l.settled = l.settled, nil
	return r
}

// lastOfEach keeps only the last change of each name.
func lastOfEach(changes []state.Change) (last []state.Change) {
	seen := map[string]bool{}
	for i := len(changes) - 1; i >= 0; i-- {
		if c := changes[i]; !seen[c.Name] {
			seen[c.Name] = true
			last = append(last, c)
		}
	}
	return last
}

func (l *lane) cursor() cursor {
	c := cursor{
		Topics: l.spec.Topics, Source: l.spec.Source.identity(), At: l.at, Spec: l.specRev, Epoch: l.epoch,
		Taken: l.taken, Answers: l.answers, Aside: l.aside, FailingSince: l.pace.since, Disabled: l.off,
	}
	switch furthest := l.takenUpTo(); {
	case l.rerun != nil && l.at.Compare(l.rerun.Taken) < 0:
		c.Rerun = l.rerun
	case furthest != l.at:
		c.At, c.Behind = furthest, new(l.at)
	}
	for _, d := range l.active {
		if d.dir != doubtDir { // of those the receiver is only asked
			c.Flight = append(c.Flight, flight{Event: d.ref, Attempt: d.attempt, Key: d.key, First: d.first})
		}
	}
	return c
}

// lazily is when the cursor is to be written because events were filtered out; zero: never.
func (l *lane) lazily() time.Time {
	if l.skips == 0 {
		return time.Time{}
	}
	return l.skipped.Add(skipPause)
}

// takeover fills the lane with what earlier holders have left. Intents without an outcome are in doubt.
func (l *lane) takeover(found ledger, now time.Time) {
	again := l.resume(found)
	l.resumeHistory(found)
	for _, ref := range slices.Sorted(maps.Keys(found.entries[deadDir])) {
		e := found.entries[deadDir][ref]
		l.dead = append(l.dead, buried{ref, e.Since})
		l.graves[ref] = e.First
	}
	slices.SortStableFunc(l.dead, func(a, b buried) int { return a.since.Compare(b.since) })
	all := map[string]*delivery{}
	for _, dir := range []string{waitingDir, doubtDir} {
		for ref, e := range found.entries[dir] {
			d := &delivery{ref: ref, attempt: e.Attempt, first: e.First, key: e.Key, due: e.due(now), failed: e.Since, leftBy: e.Epoch}
			if again && !d.due.IsZero() {
				d.due = now
			}
			all[ref] = d
			l.track(d, dir, e.Status)
		}
	}
	left := map[string]bool{}
	for _, f := range found.leftovers() {
		if left[f.Event] = true; all[f.Event] == nil {
			all[f.Event] = &delivery{ref: f.Event}
		}
		d := all[f.Event]
		d.attempt, d.key, d.first, d.leftBy = f.Attempt, f.Key, f.First, found.cursor.Epoch
	}
	for _, ref := range slices.Sorted(maps.Keys(all)) {
		d := all[ref]
		l.line(d)
		switch {
		case left[ref]:
			l.doubted(d, outcome{verdict: inDoubt, err: errLeftover}, now)
		case l.first(d):
			l.rouse(d, now)
		}
	}
}

// resume goes on from the cursor, and tells whether the spec was put again since. That is a wish to try again: a
// disabled webhook is enabled, and what waits is tried at once.
func (l *lane) resume(found ledger) (again bool) {
	var newest time.Time
	for i := range attemptsKept {
		if a, ok := found.attempts[strconv.Itoa(i)]; ok && !a.Time.Before(newest) {
			newest, l.trouble, l.place = a.Time, errors.New(a.Error), (i+1)%attemptsKept
		}
	}
	c := found.cursor
	if c == nil {
		return false
	}
	l.at, l.rerun, l.taken, l.answers, l.aside, l.pace.since = c.readingAt(), c.Rerun, c.Taken, c.Answers, c.Aside, c.FailingSince
	if c.Disabled != nil && c.Disabled.Spec >= l.specRev {
		l.off = c.Disabled
	}
	again = c.Spec < l.specRev
	if again {
		l.pace.since = time.Time{}
	}
	l.stale = len(c.Flight) > 0 || again
	return again
}

// resumeHistory loads the selections and notes. If an older release has held the webhook since they were written, they
// are out of date, and the history begins at the cursor.
func (l *lane) resumeHistory(found ledger) {
	l.notes = notes{byRef: found.notes, refs: slices.Sorted(maps.Keys(found.notes))}
	if found.history != nil {
		l.history = *found.history
		return
	}
	first := l.spec.newSelection(l.at)
	if found.cursor != nil {
		first.Topics = found.cursor.Topics
	}
	forgotten := l.at
	if l.rerun != nil {
		forgotten, first.Masks = l.rerun.Taken, []mask{{After: l.rerun.Until, Until: l.rerun.Taken, Topics: []string{"*"}}}
	}
	l.resetHistory(forgotten, first)
}

// resetHistory discards all selections and notes. They are written with the next cursor.
func (l *lane) resetHistory(forgotten events.Position, first selection) {
	l.history, l.historyChanged = history{forgotten, []selection{first}}, true
	for _, ref := range l.notes.refs {
		l.erase(ref, notesDir)
	}
	l.notes = notes{byRef: map[string]note{}}
}

// startLog begins another log after a position: the webhook is new, or its source has changed.
func (l *lane) startLog(after events.Position) {
	l.at, l.rerun, l.stale = after, nil, true
	l.resetHistory(events.Position{}, l.spec.newSelection(after))
}

// errLeftover is why an attempt of an earlier holder is in doubt.
var errLeftover = errors.New("the node that sent it ended, or lost the resource, before it wrote down what came of it")
