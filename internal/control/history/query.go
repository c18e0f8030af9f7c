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

// Result is the result of a history query, and the JSON body of GET /v1/history.
type Result struct {
	Rev     int64     `json:"revision,string"` // the revision that the history has reached
	Began   time.Time `json:"began"`           // the start of the retained history
	Entries []Entry   `json:"entries"`         // oldest first
}

// Entry is one event in the history, with the moves that it caused.
type Entry struct {
	ID          int64     `json:"id,string"` // the revision at which it began, the same on every node
	At          time.Time `json:"at"`
	Until       time.Time `json:"until,omitzero"` // the end of an outage
	What        string    `json:"what"`           // the type of event: Joined, Died and so on
	Node        string    `json:"node,omitempty"`
	Why         string    `json:"why,omitempty"` // the reason, as text for people
	Count       int       `json:"count"`         // number of moves
	Gap         *Gaps     `json:"gap_ms,omitempty"`
	UnknownGaps int       `json:"unknown_gaps,omitempty"` // number of moves with a gap of unknown length, which Gap omits
	Flows       []Flow    `json:"flows,omitempty"`        // number of moves for each pair of nodes
	Moves       []Move    `json:"moves"`                  // the first moves, up to the query's limit
}

// Flow is the number of resources that moved from one node to another.
type Flow struct {
	From  string `json:"from,omitempty"` // empty if they were unassigned
	To    string `json:"to,omitempty"`   // empty if they became unassigned
	Count int    `json:"count"`
}

// Gaps has the minimum, median and maximum downtime of an entry's resources, in milliseconds.
type Gaps struct {
	Least  int64 `json:"least"`
	Middle int64 `json:"middle"`
	Most   int64 `json:"most"`
}

// Move is a change of one resource, usually of its holder.
type Move struct {
	Resource string    `json:"resource"`       // KIND/ID
	From     string    `json:"from,omitempty"` // the previous holder; empty if there was none
	To       string    `json:"to,omitempty"`   // the new holder; equal to From if the resource stayed
	At       time.Time `json:"at"`
	// the downtime, if known; after a recovery, the duration of the failure
	Gap        *int64 `json:"gap_ms,omitempty"`
	GapUnknown bool   `json:"gap_unknown,omitempty"` // there was a gap, and its length is unknown
	Rev        int64  `json:"epoch,string"`          // the claim's epoch, or the revision of any other change
}

// Query selects a part of the history.
type Query struct {
	Since, Until time.Time // a zero time means no bound
	Resource     string    // only moves of this KIND/ID, if set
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

// addEntry appends e with the moves that match q, unless q's filters exclude the entry.
func (r *Result) addEntry(q Query, e *entry) {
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
	r.Entries = append(r.Entries, e.export(moves, q.Moves))
}

// export converts e to its JSON form. The counts, flows and gaps summarize moves, of which the first limit are
// included.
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

// export converts m to its JSON form.
func (m move) export() Move {
	exported := Move{Resource: m.resource, From: m.from.String(), To: m.to.String(), At: m.at, GapUnknown: m.gap == unknownGap, Rev: m.rev}
	if m.gap >= 0 {
		exported.Gap = new(int64(m.gap))
	}
	return exported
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
	b := &entry{cause: cause{what: Began}, id: tl.startRev, rev: tl.startRev, at: tl.startTime, last: tl.startTime}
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

// maxChanges is the maximum number of recent changes that are retained. A client that is further behind must reload.
const maxChanges = 50_000

// changeLog holds the recent changes in arrival order. It never waits for its readers.
type changeLog struct {
	changes       []change
	dropped       uint64 // number of changes dropped from the front
	completeAfter int64  // the log has every change after this revision
}

// change is a change of the key at path, or of the move with the index move in entry. The index -1 means the entry
// itself.
type change struct {
	rev   int64
	path  string
	entry *entry
	move  int
}

// recordChange appends a change. If the log is full, it first drops the older half.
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

// nextIndex returns the sequence number of the next change.
func (l *changeLog) nextIndex() uint64 { return l.dropped + uint64(len(l.changes)) }

// Changes lists the objects that have changed since a position in the change log. The reader fetches their current
// state.
type Changes struct {
	Nodes     []string
	Resources []cluster.Key
	Entries   []Entry // with only the changed moves; a repeated move replaces the last one of its resource
	Rev       int64   // the revision that the history has reached
	Whole     int64   // no change up to this revision is missing; holders' reports may lag behind Rev
	Next      uint64  // the position for the next call
}

// Since returns the position of the first change after rev. known is false if the log doesn't go back that far, or the
// history is not ready.
func (h *History) Since(rev int64) (at uint64, known bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	i := slices.IndexFunc(h.changes, func(s change) bool { return s.rev > rev })
	if i < 0 {
		i = len(h.changes)
	}
	return h.dropped + uint64(i), h.ready && rev >= h.completeAfter
}

// Changes returns the changes from the position at onward. known is false if at is outside the log. more is closed when
// the history is next updated.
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
