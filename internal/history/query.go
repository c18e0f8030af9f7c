package history

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// Told is a part of a history, as nodes tell it over HTTP.
type Told struct {
	Rev     int64     `json:"revision,string"` // up to which it goes
	Began   time.Time `json:"began"`           // since when anything is remembered
	Entries []Entry   `json:"entries"`         // the oldest first
}

// Entry is what had one cause.
type Entry struct {
	ID          int64     `json:"id,string"` // the revision at which it began, the same on every node
	At          time.Time `json:"at"`
	Until       time.Time `json:"until,omitzero"` // of an outage: when it ended
	What        string    `json:"what"`           // one of the constants
	Node        string    `json:"node,omitempty"`
	Why         string    `json:"why,omitempty"` // for people
	Count       int       `json:"count"`         // of moves
	Gap         *Gaps     `json:"gap_ms,omitempty"`
	UnknownGaps int       `json:"unknown_gaps,omitempty"` // how many moves have a gap of unknown length, which Gap leaves out
	Flows       []Flow    `json:"flows,omitempty"`        // how many went from whom to whom
	Moves       []Move    `json:"moves"`                  // the first of them
}

// Flow is how many resources have gone from one node to another.
type Flow struct {
	From  string `json:"from,omitempty"` // empty: nobody had them
	To    string `json:"to,omitempty"`   // empty: nobody has
	Count int    `json:"count"`
}

// Gaps are for how long nobody ran resources, in milliseconds.
type Gaps struct {
	Least  int64 `json:"least"`
	Middle int64 `json:"middle"`
	Most   int64 `json:"most"`
}

// Move is what has become of a resource.
type Move struct {
	Resource   string    `json:"resource"`       // KIND/ID
	From       string    `json:"from,omitempty"` // who held it; empty: nobody did
	To         string    `json:"to,omitempty"`   // who holds it since; the same: it has stayed
	At         time.Time `json:"at"`
	Gap        *int64    `json:"gap_ms,omitempty"`      // for how long nobody ran it, if that is known; of what recovered, for how long it was in trouble
	GapUnknown bool      `json:"gap_unknown,omitempty"` // there was a gap, and its length is unknown
	Rev        int64     `json:"epoch,string"`          // of the claim, or the revision of what else has happened
}

// Query says what is to be told.
type Query struct {
	Since, Until time.Time // zero: as far as there is anything
	Resource     string    // KIND/ID: what has become of that alone; empty: of all
	Node         string    // only what concerns it
	Moves        int       // how many of each entry
}

// overlaps tells whether something that went on for a while is asked for.
func (q Query) overlaps(from, to time.Time) bool {
	return !to.Before(q.Since) && (q.Until.IsZero() || !from.After(q.Until))
}

// matches tells whether a move is asked for.
func (q Query) matches(e *entry, m move) bool {
	return (q.Resource == "" || m.resource == q.Resource) &&
		(q.Node == "" || e.node == q.Node || m.from.String() == q.Node || m.to.String() == q.Node)
}

// Tell returns a part of the history; nil while it has not begun.
func (h *History) Tell(q Query) *Told {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.ready {
		return nil
	}
	result := &Told{Rev: h.rev, Began: h.startTime, Entries: []Entry{}}
	if q.overlaps(h.startTime, h.startTime) {
		result.addEntry(q, h.initialEntry())
	}
	for _, e := range h.entries {
		ongoing := e.what == Outage && e.until.IsZero()
		if q.overlaps(e.at, e.last) || ongoing && q.overlaps(e.at, time.Now()) {
			result.addEntry(q, e)
		}
	}
	return result
}

// Reach waits until the history goes up to a revision, and returns false when ctx ends before. One that has not begun
// doesn't get there.
func (h *History) Reach(ctx context.Context, rev int64) bool {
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

// Entry returns one entry with the moves after some, and false if it is not remembered.
func (h *History) Entry(id int64, after, limit int) (Entry, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	at, found := slices.BinarySearchFunc(h.entries, id, func(e *entry, id int64) int { return cmp.Compare(e.id, id) })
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

// addEntry adds an entry, if any of it is asked for.
func (t *Told) addEntry(q Query, e *entry) {
	moves := e.moves
	if q.Resource != "" || q.Node != "" {
		moves = nil
		for _, m := range e.moves {
			if q.matches(e, m) {
				moves = append(moves, m)
			}
		}
		if len(moves) == 0 && (q.Resource != "" || e.node != q.Node) {
			return
		}
	}
	t.Entries = append(t.Entries, e.export(moves, q.Moves))
}

// export tells of an entry, as far as it is about some moves, and of the first of those one by one.
func (e *entry) export(moves []move, limit int) Entry {
	exported := Entry{ID: e.id, At: e.at, Until: e.until, What: e.what, Node: e.node, Why: e.why, Count: len(moves), Moves: []Move{}}
	var gaps []int32
	flows := map[[2]nodeName]int{}
	for i, m := range moves {
		if m.from != m.to {
			flows[[2]nodeName{m.from, m.to}]++
		}
		if i < limit {
			exported.Moves = append(exported.Moves, m.export())
		}
		if m.gap >= 0 {
			gaps = append(gaps, m.gap)
		} else if m.gap == unknownGap {
			exported.UnknownGaps++
		}
	}
	for ends, n := range flows {
		exported.Flows = append(exported.Flows, Flow{ends[0].String(), ends[1].String(), n})
	}
	slices.SortFunc(exported.Flows, func(a, b Flow) int { return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To)) })
	if n := len(gaps); n > 0 {
		slices.Sort(gaps)
		exported.Gap = &Gaps{Least: int64(gaps[0]), Middle: int64(gaps[n/2]), Most: int64(gaps[n-1])}
	}
	return exported
}

func (m move) export() Move {
	exported := Move{Resource: m.resource, From: m.from.String(), To: m.to.String(), At: m.at, GapUnknown: m.gap == unknownGap, Rev: m.rev}
	if m.gap >= 0 {
		exported.Gap = new(int64(m.gap))
	}
	return exported
}

// initialEntry is an entry of who held what when all that is remembered began: who does now, with all moves taken back.
func (p *timeline) initialEntry() *entry {
	then := make(map[string]nodeName, len(p.resources))
	for path, r := range p.resources {
		then[path] = r.holder
	}
	first := map[string]int64{}
	for _, e := range p.entries {
		for _, m := range e.moves {
			if rev, seen := first[m.resource]; !seen || m.rev < rev {
				first[m.resource], then[m.resource] = m.rev, m.from
			}
		}
	}
	b := &entry{cause: cause{what: Began}, id: p.startRev, rev: p.startRev, at: p.startTime, last: p.startTime}
	for _, path := range slices.Sorted(maps.Keys(then)) {
		if holder := then[path]; holder != (nodeName{}) {
			b.moves = append(b.moves, move{resource: path, from: holder, to: holder, at: p.startTime, rev: p.startRev, gap: noGap})
		}
	}
	return b
}

// Gap returns for how long nobody had run a resource when it was open at its holder, if that has said so.
func (h *History) Gap(key cluster.Key) (gap time.Duration, known bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	ms := h.resources[key.String()].gap
	return time.Duration(ms) * time.Millisecond, ms > 0
}

// maxChanges is how many of the last changes are kept. A follower that is further behind has to begin anew.
const maxChanges = 50_000

// changeLog has the last changes in the order in which they came. Those who follow it are never waited for.
type changeLog struct {
	changes       []change
	dropped       uint64 // how many there were before these
	completeAfter int64  // all that changed after this revision is among these
}

// change is one change: of a key, or of a move within an entry; move -1 is the entry itself.
type change struct {
	rev   int64
	path  string
	entry *entry
	move  int
}

func (l *changeLog) recordChange(s change) {
	if len(l.changes) == maxChanges {
		old := l.changes[:maxChanges/2]
		for _, s := range old {
			l.completeAfter = max(l.completeAfter, s.rev)
		}
		l.dropped += uint64(len(old))
		l.changes = append(make([]change, 0, maxChanges), l.changes[len(old):]...)
	}
	l.changes = append(l.changes, s)
}

// nextIndex is the number of the next step.
func (l *changeLog) nextIndex() uint64 { return l.dropped + uint64(len(l.changes)) }

// Changes name what has changed since a moment. The follower then asks for the present state of those.
type Changes struct {
	Nodes     []string
	Resources []cluster.Key
	Entries   []Entry // only with new moves; a move told again replaces the last one of its resource
	Rev       int64   // up to which this goes
	Whole     int64   // up to which nothing is missing: what holders note is known a little later than the rest
	Next      uint64  // where to go on
}

// Since returns the number of the first change after a revision, and false if that is too old to be known.
func (h *History) Since(rev int64) (at uint64, known bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	i := slices.IndexFunc(h.changes, func(s change) bool { return s.rev > rev })
	if i < 0 {
		i = len(h.changes)
	}
	return h.dropped + uint64(i), h.ready && rev >= h.completeAfter
}

// Changes returns what has changed from a number on, false if that is too old to be known, and what is closed when
// there is more.
func (h *History) Changes(at uint64) (c Changes, known bool, more <-chan struct{}) {
	notify(h.demand)
	h.mu.Lock()
	defer h.mu.Unlock()
	c.Rev, c.Whole, c.Next = h.rev, min(h.rev, h.auxRev[cluster.StatusRoot], h.auxRev[cluster.RunsRoot]), h.nextIndex()
	if at < h.dropped || at > c.Next {
		return c, false, h.changed
	}
	nodes, resources := map[string]bool{}, map[cluster.Key]bool{}
	moves := map[*entry]map[int]bool{}
	for _, s := range h.changes[at-h.dropped:] {
		family, rest, _ := strings.Cut(s.path, "/")
		switch {
		case s.entry != nil:
			if moves[s.entry] == nil {
				moves[s.entry] = map[int]bool{}
			}
			if s.move >= 0 {
				moves[s.entry][s.move] = true
			}
		case family == "nodes" || family == "cordons":
			nodes[rest] = true
		default:
			if kind, id, ok := strings.Cut(rest, "/"); ok {
				resources[cluster.Key{Kind: kind, ID: id}] = true
			}
		}
	}
	c.Nodes, c.Resources = slices.Sorted(maps.Keys(nodes)), slices.SortedFunc(maps.Keys(resources), cluster.Key.Compare)
	for _, e := range slices.SortedFunc(maps.Keys(moves), func(a, b *entry) int { return cmp.Compare(a.id, b.id) }) {
		exported := e.export(e.moves, 0)
		for _, i := range slices.Sorted(maps.Keys(moves[e])) {
			exported.Moves = append(exported.Moves, e.moves[i].export())
		}
		c.Entries = append(c.Entries, exported)
	}
	return c, true, h.changed
}

// CrashWindow is how long a crash counts as recent. It spans three restarts at Kubernetes' longest backoff, 5 minutes.
const CrashWindow = 20 * time.Minute

// IsCrash reports whether the entry records the abrupt end of a node. A node that is killed together with its
// supervisor, as in a container without memory, is lost without a reason.
func (e Entry) IsCrash() bool { return e.What == Died || e.What == Lost && e.Why == "" }

// RecentCrashes returns the number of crashes within CrashWindow, by node.
func (h *History) RecentCrashes() map[string]int {
	h.mu.Lock()
	defer h.mu.Unlock()
	crashes := map[string]int{}
	for _, e := range h.entries {
		if (Entry{What: e.what, Why: e.why}).IsCrash() && time.Since(e.at) < CrashWindow {
			crashes[e.node]++
		}
	}
	return crashes
}
