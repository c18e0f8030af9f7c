// Package history remembers what has become of the nodes and resources of a cluster: who took what from whom, why, and
// for how long nobody ran it.
//
//	cluster.Store ──Follow──▶ what it tells ──▶ the node's loop
//	                               │
//	                               └──▶ History ──▶ GET /v1/history, GET /v1/changes
//
// Every node makes it by itself, out of the keys that its loop follows anyway and beside the loop, which knows nothing
// of it. Claims say how they came about, so that all nodes tell the same, and one that has just started asks another
// for what was before. What has one cause is one entry, however many resources it is about.
package history

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"
	"unique"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/memo"
	"github.com/drm-cluster/drm/lease"
)

// The bounds of what is kept: the last hours, in some megabytes.
const (
	retention  = 24 * time.Hour
	maxEntries = 10_000
	maxMoves   = 100_000
)

// History is what one node remembers. All methods may be called concurrently.
type History struct {
	store  Store
	fetch  Ask
	queue  updateQueue
	demand chan struct{} // has a value when somebody waits for what is in the queue

	mu      sync.Mutex
	changed chan struct{} // closed when something is new
	timeline
}

// Store is what a history follows beside what the loop does.
type Store interface {
	FollowRange(ctx context.Context, r lease.Range, out chan<- cluster.Batch) error
}

// Ask asks another node for all that it remembers, once it has seen a revision.
type Ask func(ctx context.Context, other cluster.Node, rev int64) (*Told, error)

// New returns a history that has not begun. ask may be nil: then what was before it is nobody's to tell.
func New(store Store, ask Ask) *History {
	return &History{
		store: store, fetch: ask, queue: updateQueue{wake: make(chan struct{}, 1)}, demand: make(chan struct{}, 1),
		changed: make(chan struct{}), timeline: newTimeline(),
	}
}

// timeline is all that is remembered, as of a revision. It is made by fold.
type timeline struct {
	now     time.Time        // when what is folded had come
	rev     int64            // everything up to this revision is known
	auxRev  map[string]int64 // and what holders note, up to these: by what their paths begin with
	baseRev int64            // what happened up to this one only other nodes can tell
	ready   bool             // others were asked for what was before

	startTime time.Time // since when all is remembered,
	startRev  int64     // and since which revision
	entries   []*entry  // by id
	moves     int       // in all of them
	latest    map[cause]*entry
	openMoves map[string]moveRef // moves that are not complete, by resource: see settle

	resources map[string]resource // by KIND/ID
	nodes     map[string]node     // that are there
	cordoned  map[string]bool
	troubled  map[string]failure

	claims            memo.JSON[cluster.ClaimValue]
	control, statuses listing
	relisting         bool    // the records being folded come from a listing: their times and order are unknown
	outage            *outage // the latest, until its aftermath is over
	changeLog
}

func newTimeline() timeline {
	return timeline{
		latest: map[cause]*entry{}, openMoves: map[string]moveRef{}, resources: map[string]resource{}, nodes: map[string]node{},
		cordoned: map[string]bool{}, troubled: map[string]failure{}, auxRev: map[string]int64{},
	}
}

// nodeName is a node's; the zero name is nobody's. All that have the same share one copy.
type nodeName unique.Handle[string]

func internName(id string) nodeName {
	if id == "" {
		return nodeName{}
	}
	return nodeName(unique.Make(id))
}

func (n nodeName) String() string {
	if n == (nodeName{}) {
		return ""
	}
	return unique.Handle[string](n).Value()
}

// resource is what is known of one of the cluster's, so it is small.
type resource struct {
	holder   nodeName
	exists   bool // it was not removed
	paused   bool
	released bool   // its claim says that it is about to be deleted
	term     uint32 // the low bits of its claim's term
	gap      int32  // milliseconds for which nobody had run it when its holder did; 0: that has not said so

	claimListing, specListing uint8 // the last listings that had them
}

type node struct {
	cluster.Node
	created int64 // the revision at which it came; the least is there for longest
}

type failure struct {
	since time.Time
	why   string
	rev   int64
}

// cause is what things have in common that are told as one entry.
type cause struct{ what, node, why string }

// entry is what had one cause.
type entry struct {
	cause
	id, rev  int64 // revisions of the first and the last that belongs to it
	at, last time.Time
	until    time.Time // of an outage: when it ended
	moves    []move
}

// groupKey is the key under which the latest entry of a cause is found. Died, Lost and Left share one, since how a node
// ended shows only later; an operator's reason doesn't count.
func (c cause) groupKey() cause {
	switch c.what {
	case Died, Lost, Left:
		return cause{what: Died, node: c.node}
	case Drained:
		return cause{what: Drained, node: c.node}
	}
	return c
}

// move is what has become of a resource.
type move struct {
	resource string
	from, to nodeName // the same: it stayed where it was
	at       time.Time
	rev      int64
	gap      int32 // for how long nobody ran it, in milliseconds; or noGap, or unknownGap
}

const (
	noGap      = -1 // the move has no gap, or it has not ended yet
	unknownGap = -2 // its gap has an unknown length
)

// moveRef is where a move is.
type moveRef struct {
	*entry
	i int
}

// beginEntry begins an entry.
func (p *timeline) beginEntry(c cause, rev int64) *entry {
	e := &entry{cause: c, id: rev, rev: rev, at: p.now, last: p.now}
	p.entries = append(p.entries, e)
	p.latest[c.groupKey()] = e
	p.recordChange(change{rev: rev, entry: e, move: -1})
	return e
}

// latestEntry returns the latest entry about a node's end or drain, or a new one if that is no longer remembered.
func (p *timeline) latestEntry(c cause, rev int64) *entry {
	if e := p.latest[c.groupKey()]; e != nil {
		return e
	}
	return p.beginEntry(c, rev)
}

// groupingWindow is how close in time things must be to count as having one cause, when nothing else tells.
const groupingWindow = 10 * time.Second

// recentEntry returns the entry of the last thing that had the same cause, if it was lately, else a new one.
func (p *timeline) recentEntry(c cause, rev int64) *entry {
	if e := p.latest[c]; e != nil && p.now.Sub(e.last) <= groupingWindow {
		return e
	}
	return p.beginEntry(c, rev)
}

// addMove adds a move to an entry. While the move is open, the next change of the resource completes it.
func (p *timeline) addMove(e *entry, m move, open bool) {
	e.moves = append(e.moves, m)
	e.last, e.rev = p.now, m.rev
	p.moves++
	delete(p.openMoves, m.resource)
	p.recordChange(change{rev: m.rev, entry: e, move: len(e.moves) - 1})
	if open {
		p.openMoves[m.resource] = moveRef{e, len(e.moves) - 1}
	}
}

// completeMove completes an open move with what has come of it.
func (p *timeline) completeMove(at moveRef, m move) {
	m.from = at.moves[at.i].from
	at.moves[at.i] = m
	at.last, at.rev = p.now, m.rev
	p.recordChange(change{rev: m.rev, entry: at.entry, move: at.i})
}

// correctGap takes in for how long nobody had run what has moved when it was open at its new holder.
func (p *timeline) correctGap(at moveRef, gap int32, rev int64) {
	m := &at.moves[at.i]
	if m.gap == gap || m.gap == unknownGap {
		return
	}
	if m.gap >= 0 {
		m.at = m.at.Add(time.Duration(gap-m.gap) * time.Millisecond)
	}
	m.gap = gap
	p.recordChange(change{rev: rev, entry: at.entry, move: at.i})
}

// trim drops the oldest of what is too old, or too much.
func (p *timeline) trim() {
	n := 0
	for ; n < len(p.entries)-1; n++ {
		e := p.entries[n]
		if len(p.entries)-n <= maxEntries && p.moves <= maxMoves && p.now.Sub(e.last) < retention {
			break
		}
		p.moves -= len(e.moves)
		p.startTime, p.startRev = e.last, max(p.startRev, e.rev)
		if e.what == Outage {
			maps.DeleteFunc(p.latest, func(_ cause, latest *entry) bool { return latest == e })
		} else if root := e.groupKey(); p.latest[root] == e {
			delete(p.latest, root)
		}
		for i, m := range e.moves {
			if p.openMoves[m.resource] == (moveRef{e, i}) {
				delete(p.openMoves, m.resource)
			}
		}
	}
	p.entries = slices.Delete(p.entries, 0, n)
}
