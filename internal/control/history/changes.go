package history

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
)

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
