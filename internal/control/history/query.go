package history

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/crashloop"
)

// Result is the result of a history query, and the JSON body of GET /v1/history.
type Result struct {
	Rev     int64     `json:"revision,string"` // the revision that the history has reached
	Began   time.Time `json:"began"`           // the start of the retained history
	Entries []Entry   `json:"entries"`         // oldest first
}

// Query selects a part of the history.
type Query struct {
	Since, Until time.Time // a zero time means no bound
	Resource     string    // only moves of this KIND/ID, if set; see addEntries
	Node         string    // only entries and moves that involve this node, if set
	Moves        int       // maximum number of moves per entry
}

// overlaps reports whether the interval from from to to overlaps the query's time range.
func (q Query) overlaps(from, to time.Time) bool {
	return !to.Before(q.Since) && (q.Until.IsZero() || !from.After(q.Until))
}

// matches reports whether the move m of e passes the query's resource and node filters.
func (q Query) matches(e *entry, m move) bool {
	return (q.Resource == "" || m.resource == q.Resource) &&
		(q.Node == "" || e.node == q.Node || m.from.String() == q.Node || m.to.String() == q.Node)
}

// Query returns the part of the history that q selects, or nil if the history is not ready yet.
func (h *History) Query(q Query) *Result {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.ready {
		return nil
	}
	result := &Result{Rev: h.rev, Began: h.startTime, Entries: []Entry{}}
	if q.overlaps(h.startTime, h.startTime) {
		result.addEntries(q, h.initialEntry())
	}
	result.addEntries(q, slices.DeleteFunc(slices.Clone(h.entries), func(e *entry) bool {
		return !q.overlaps(e.at, e.last) && (!e.isOngoing() || !q.overlaps(e.at, time.Now()))
	})...)
	return result
}

// WaitForRevision waits until the history has reached rev. It returns false if ctx ends first, and immediately if the
// history is not ready yet.
func (h *History) WaitForRevision(ctx context.Context, rev int64) bool {
	for {
		h.mu.Lock()
		changed, ready, reached := h.changed, h.ready, h.rev >= rev
		h.mu.Unlock()
		if !ready || reached {
			return ready
		}
		notify(h.demand)
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}

// Entry returns the entry with the given ID and up to limit of its moves, skipping the first after. It returns false if
// the entry is not retained.
func (h *History) Entry(id int64, after, limit int) (Entry, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	at, found := h.findEntry(id)
	e := (*entry)(nil)
	switch {
	case found:
		e = h.entries[at]
	case id == h.startRev:
		e = h.initialEntry()
	default:
		return Entry{}, false
	}
	exported := e.export(e.moves, 0)
	for _, m := range e.moves[min(after, len(e.moves)):min(after+limit, len(e.moves))] {
		exported.Moves = append(exported.Moves, m.export())
	}
	return exported, true
}

// addEntries appends entries with the moves that match q, except those that q's filters exclude.
//
// The history of one resource has an entry for each move, in the order of the moves. That isn't always the order of
// their causes, because an entry collects moves for some time.
func (r *Result) addEntries(q Query, entries ...*entry) {
	var ofResource []moveRef
	for _, e := range entries {
		if q.Resource == "" && q.Node == "" {
			r.Entries = append(r.Entries, e.export(e.moves, q.Moves))
			continue
		}
		var moves []move
		for i, m := range e.moves {
			switch {
			case !q.matches(e, m):
			case q.Resource != "":
				ofResource = append(ofResource, moveRef{e, i})
			default:
				moves = append(moves, m)
			}
		}
		if q.Resource == "" && (moves != nil || q.Node == e.node) {
			r.Entries = append(r.Entries, e.export(moves, q.Moves))
		}
	}
	slices.SortStableFunc(ofResource, func(a, b moveRef) int { return cmp.Compare(a.moves[a.i].rev, b.moves[b.i].rev) })
	for _, at := range ofResource {
		r.Entries = append(r.Entries, at.export(at.moves[at.i:at.i+1], q.Moves))
	}
}

// initialEntry returns a synthetic Began entry with each resource's holder at the start of the retained history. It
// derives them by undoing all moves from the current holders.
func (tl *timeline) initialEntry() *entry {
	then := make(map[string]nodeName, len(tl.resources))
	for path, r := range tl.resources {
		then[path] = r.holder
	}
	first := map[string]int64{}
	for _, e := range tl.entries {
		for _, m := range e.moves {
			if rev, seen := first[m.resource]; !seen || m.rev < rev {
				first[m.resource], then[m.resource] = m.rev, m.from
			}
		}
	}
	b := &entry{what: Began, id: tl.startRev, rev: tl.startRev, at: tl.startTime, last: tl.startTime}
	for _, path := range slices.Sorted(maps.Keys(then)) {
		if holder := then[path]; holder != (nodeName{}) {
			b.moves = append(b.moves, move{resource: path, from: holder, to: holder, at: tl.startTime, rev: tl.startRev, gap: noGap})
		}
	}
	return b
}

// Gap returns the downtime of a resource before it was connected on its current holder. known is false if the holder
// has not reported any.
func (h *History) Gap(key cluster.Key) (gap time.Duration, known bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	ms := h.resources[key.String()].gap
	return time.Duration(ms) * time.Millisecond, ms > 0
}

// IsCrash reports whether the entry records the abrupt end of a node. A node that is killed together with its
// supervisor, as in a container without memory, is lost without a reason.
func (e Entry) IsCrash() bool { return e.What == Died || e.What == Lost && e.Why == "" }

// recordIn records the entry in c, if it is the join or the end of a node.
func (e Entry) recordIn(c *crashloop.Counter) {
	switch {
	case e.IsCrash():
		c.RecordCrash(e.Node, e.At)
	case e.What == Lost:
		c.RecordEnd(e.Node, e.At)
	case e.What == Left:
		c.RecordShutdown(e.Node, e.At)
	case e.What == Joined:
		c.RecordJoin(e.Node, e.At)
	}
}

// ReplayCrashes returns a Counter that has seen the result's entries.
func (r *Result) ReplayCrashes() *crashloop.Counter {
	c := &crashloop.Counter{}
	for _, e := range r.Entries {
		e.recordIn(c)
	}
	return c
}

// RecentCrashes returns the number of recent crashes by node, as crashloop.Counter.CountCrashes does.
func (h *History) RecentCrashes() map[string]int {
	h.mu.Lock()
	defer h.mu.Unlock()
	var c crashloop.Counter
	for _, e := range h.entries {
		Entry{What: e.what, Why: e.why, Node: e.node, At: e.at}.recordIn(&c)
	}
	return c.CountCrashes(time.Now())
}
