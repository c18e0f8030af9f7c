package history

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
)

// keepSteps is how many of the last changes are kept. A follower that is further behind has to begin anew.
const keepSteps = 50_000

// log has the last changes in the order in which they came. Those who follow it are never waited for.
type log struct {
	steps   []step
	dropped uint64 // how many there were before these
	after   int64  // all that changed after this revision is among these
}

// step is one change: of a key, or of a move within an entry; move -1 is the entry itself.
type step struct {
	rev  int64
	path string
	in   *entry
	move int
}

func (l *log) note(s step) {
	if len(l.steps) == keepSteps {
		old := l.steps[:keepSteps/2]
		for _, s := range old {
			l.after = max(l.after, s.rev)
		}
		l.dropped += uint64(len(old))
		l.steps = append(make([]step, 0, keepSteps), l.steps[len(old):]...)
	}
	l.steps = append(l.steps, s)
}

// next is the number of the next step.
func (l *log) next() uint64 { return l.dropped + uint64(len(l.steps)) }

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
	i := slices.IndexFunc(h.steps, func(s step) bool { return s.rev > rev })
	if i < 0 {
		i = len(h.steps)
	}
	return h.dropped + uint64(i), h.ready && rev >= h.after
}

// Changes returns what has changed from a number on, false if that is too old to be known, and what is closed when
// there is more.
func (h *History) Changes(at uint64) (c Changes, known bool, more <-chan struct{}) {
	signal(h.asked)
	h.mu.Lock()
	defer h.mu.Unlock()
	c.Rev, c.Whole, c.Next = h.rev, min(h.rev, h.noted[cluster.StatusRoot], h.noted[cluster.RunsRoot]), h.next()
	if at < h.dropped || at > c.Next {
		return c, false, h.changed
	}
	nodes, resources := map[string]bool{}, map[cluster.Key]bool{}
	moves := map[*entry]map[int]bool{}
	for _, s := range h.steps[at-h.dropped:] {
		family, rest, _ := strings.Cut(s.path, "/")
		switch {
		case s.in != nil:
			if moves[s.in] == nil {
				moves[s.in] = map[int]bool{}
			}
			if s.move >= 0 {
				moves[s.in][s.move] = true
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
		told := e.tell(e.moves, 0)
		for _, i := range slices.Sorted(maps.Keys(moves[e])) {
			told.Moves = append(told.Moves, e.moves[i].tell())
		}
		c.Entries = append(c.Entries, told)
	}
	return c, true, h.changed
}
