// Package history records the events of a cluster: which nodes joined and left, which resources moved where, why, and
// with how much downtime.
//
//	cluster.Store ──Follow──▶ batches ──▶ the node's loop
//	                             │
//	                             └──▶ History ──▶ GET /v1/history, GET /v1/changes
//
// Each node derives the history from the keys that its loop follows anyway; the loop knows nothing of it. Claims record
// their cause, so all nodes derive the same history. A starting node copies the earlier history from another node. All
// moves with one cause form one entry, however many resources they affect.
package history

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"
	"unique"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/lease"
)

// The limits of the retained history, which keep it within a few megabytes.
const (
	Retention  = 24 * time.Hour
	maxEntries = 10_000
	maxMoves   = 100_000
)

// History is one node's record of the cluster's history. It is safe for concurrent use.
type History struct {
	store     Store
	fetch     FetchFunc
	readAlarm func() string
	queue     updateQueue
	demand    chan struct{} // signalled when a reader waits for queued updates

	mu      sync.Mutex
	changed chan struct{} // closed and replaced after each update
	timeline
}

// Store is the store from which a History follows the ranges that the loop doesn't.
type Store interface {
	FollowRange(ctx context.Context, r lease.Range, out chan<- cluster.Batch) error
}

// FetchFunc fetches the complete history of another node, once that has reached rev.
type FetchFunc func(ctx context.Context, other cluster.Node, rev int64) (*Result, error)

// New returns an empty History. ask may be nil, in which case the history begins when this node starts. readAlarm
// returns the name of etcd's alarm or "", and must not block.
func New(store Store, ask FetchFunc, readAlarm func() string) *History {
	return &History{
		store: store, fetch: ask, readAlarm: readAlarm,
		queue: updateQueue{wake: make(chan struct{}, 1)}, demand: make(chan struct{}, 1),
		changed: make(chan struct{}), timeline: newTimeline(),
	}
}

// timeline is the recorded history and the cluster's state at one revision. fold updates it.
type timeline struct {
	now     time.Time        // arrival time of the update being applied
	rev     int64            // the control range is applied up to this revision
	auxRev  map[string]int64 // the same for each auxiliary range, by prefix
	baseRev int64            // entries up to this revision come only from other nodes
	ready   bool             // the attempt to copy the earlier history has finished

	startTime time.Time // the history is complete since this time
	startRev  int64     // and since this revision
	entries   []*entry  // ordered by id
	nodeEntry int64     // the id of the latest entry about a node
	moves     int       // total number of moves in entries
	latest    map[cause]*entry
	openMoves map[string]moveRef // incomplete moves by resource; see addMove

	resources map[string]resource // by KIND/ID
	nodes     map[string]node     // the live nodes
	cordoned  map[string]bool
	troubled  map[string]failure
	waiting   map[string]bool // resources whose holders wait to start their processes

	claims            scan.Memo[cluster.ClaimValue]
	control, statuses listing
	relisting         bool        // the records being folded come from a listing: their times and order are unknown
	alarm             *entry      // the latest
	outage            *etcdOutage // the latest, until its aftermath is over
	changeLog
}

func newTimeline() timeline {
	return timeline{
		latest: map[cause]*entry{}, openMoves: map[string]moveRef{}, resources: map[string]resource{}, nodes: map[string]node{},
		cordoned: map[string]bool{}, troubled: map[string]failure{}, waiting: map[string]bool{}, auxRev: map[string]int64{},
	}
}

// nodeName is an interned node ID. The zero value means no node.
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

// resource is the tracked state of one resource. It is small, because there is one for each resource of the cluster.
type resource struct {
	holder   nodeName
	exists   bool // it has a spec
	paused   bool
	released bool   // its claim is marked for deletion
	specSum  uint32 // the checksum of its spec
	term     uint32 // the low bits of its claim's term
	gap      int32  // downtime in milliseconds before its holder ran it; 0 if not reported

	claimListing, specListing uint8 // numbers of the last listings that had its claim and its spec
}

type node struct {
	cluster.Node
	created int64 // the revision at which the node joined; the lowest is the oldest node
}

// cause identifies the reason that the moves of one entry share.
type cause struct{ what, node, why string }

// entry is a group of moves with one cause.
type entry struct {
	cause
	id, rev  int64 // revisions of its first and last change
	at, last time.Time
	until    time.Time // the end of an outage or an alarm
	moves    []move

	commonError string // for Trouble and Recovered: the error of all its moves; "" if they differ
}

// isOngoing reports whether e is an outage or an alarm that has not ended.
func (e *entry) isOngoing() bool { return (e.what == Outage || e.what == Alarm) && e.until.IsZero() }

// groupKey returns the key of c in timeline.latest. Died, Lost and Left share a key, because how a node ended becomes
// clear only later. The operator's reason for a drain is ignored.
func (c cause) groupKey() cause {
	switch c.what {
	case Died, Lost, Left:
		return cause{what: Died, node: c.node}
	case Drained:
		return cause{what: Drained, node: c.node}
	}
	return c
}

// move is a change of one resource, usually of its holder.
type move struct {
	resource string
	from, to nodeName // equal if the resource stayed on its node
	at       time.Time
	rev      int64
	gap      int32 // downtime in milliseconds, or noGap or unknownGap
}

const (
	noGap      = -1 // the move has no gap, or it has not ended yet
	unknownGap = -2 // its gap has an unknown length
)

// moveRef refers to the move with index i in an entry.
type moveRef struct {
	*entry
	i int
}

// beginEntry adds a new entry for the cause c. Its ID is rev, or the next unused number, because one transaction can
// have several causes.
func (tl *timeline) beginEntry(c cause, rev int64) *entry {
	e := &entry{cause: c, id: rev, rev: rev, at: tl.now, last: tl.now}
	i, _ := tl.findEntry(rev)
	for ; i < len(tl.entries) && tl.entries[i].id == e.id; i++ {
		e.id++
	}
	tl.insertEntry(i, e)
	tl.recordChange(change{rev: rev, entry: e, move: -1})
	if c.node != "" {
		tl.recordUnassigned(rev)
	}
	return e
}

// recordUnassigned records a change of each resource that has no holder, because the reason depends on the nodes.
func (tl *timeline) recordUnassigned(rev int64) {
	for path, r := range tl.resources {
		if r.holder == (nodeName{}) && !r.paused {
			tl.recordChange(change{rev: rev, path: "resources/" + path})
		}
	}
}

// findEntry returns the index of the entry with an ID, or where it belongs.
func (tl *timeline) findEntry(id int64) (i int, found bool) {
	return slices.BinarySearchFunc(tl.entries, id, func(e *entry, id int64) int { return cmp.Compare(e.id, id) })
}

// insertEntry inserts e at index i, as the latest entry for its cause.
func (tl *timeline) insertEntry(i int, e *entry) {
	tl.entries = slices.Insert(tl.entries, i, e)
	tl.latest[e.groupKey()] = e
	if e.node != "" {
		tl.nodeEntry = max(tl.nodeEntry, e.id)
	}
	if e.what == Alarm {
		tl.alarm = e
	}
}

// latestEntry returns the latest entry about a node's end or drain, or begins one if none is retained.
func (tl *timeline) latestEntry(c cause, rev int64) *entry {
	if e := tl.latest[c.groupKey()]; e != nil {
		return e
	}
	return tl.beginEntry(c, rev)
}

// groupingWindow is the longest interval between moves that are grouped into one entry only because their causes are
// equal.
const groupingWindow = 10 * time.Second

// recentEntry returns the latest entry for c if it was updated within groupingWindow and nothing has happened to a node
// since it began. Otherwise it begins one.
func (tl *timeline) recentEntry(c cause, rev int64) *entry {
	e := tl.latest[c]
	if e == nil || tl.now.Sub(e.last) > groupingWindow || e.id < tl.nodeEntry && tl.nodeEntry <= rev {
		return tl.beginEntry(c, rev)
	}
	return e
}

// addMove adds m to e. If open is set, the next change of the resource's claim may complete the move.
func (tl *timeline) addMove(e *entry, m move, open bool) {
	e.moves = append(e.moves, m)
	e.last, e.rev = tl.now, m.rev
	tl.moves++
	tl.recordChange(change{rev: m.rev, entry: e, move: len(e.moves) - 1})
	if open {
		tl.openMoves[m.resource] = moveRef{e, len(e.moves) - 1}
	}
}

// findHolder returns the live holder of a resource. The claim of a node that has ended may still exist.
func (tl *timeline) findHolder(path string) nodeName {
	if last, open := tl.openMoves[path]; open && last.moves[last.i].to == (nodeName{}) {
		return nodeName{}
	}
	return tl.resources[path].holder
}

// completeMove replaces an open move with m, keeping its original source node. A holder that has started since the move
// began doesn't know the gap, but the history does if it has seen the exact end of the previous holder.
func (tl *timeline) completeMove(at moveRef, m move) {
	open := at.moves[at.i]
	m.from = open.from
	sawEnd := at.what == Left || at.what == Died && at.why != "" // leases may be revoked long after the process has died
	if m.gap == unknownGap && open.gap == noGap && sawEnd && !tl.relisting {
		m.gap = gapMillis(cluster.Duration(tl.now.Sub(open.at)))
	}
	at.moves[at.i] = m
	at.last, at.rev = tl.now, m.rev
	tl.recordChange(change{rev: m.rev, entry: at.entry, move: at.i})
}

// correctGap sets the gap of a move to the downtime that the new holder has reported, and shifts the move's time
// accordingly. An unknown gap stays unknown.
func (tl *timeline) correctGap(at moveRef, gap int32, rev int64) {
	m := &at.moves[at.i]
	if m.gap == gap || m.gap == unknownGap {
		return
	}
	if m.gap >= 0 {
		m.at = m.at.Add(time.Duration(gap-m.gap) * time.Millisecond)
	}
	m.gap = gap
	tl.recordChange(change{rev: rev, entry: at.entry, move: at.i})
}

// trim drops the oldest entries while they exceed Retention, maxEntries or maxMoves. It always keeps the newest entry.
func (tl *timeline) trim() {
	n := 0
	for ; n < len(tl.entries)-1; n++ {
		e := tl.entries[n]
		if len(tl.entries)-n <= maxEntries && tl.moves <= maxMoves && tl.now.Sub(e.last) < Retention {
			break
		}
		tl.moves -= len(e.moves)
		tl.startTime, tl.startRev = e.last, max(tl.startRev, e.rev)
		if e.what == Outage {
			maps.DeleteFunc(tl.latest, func(_ cause, latest *entry) bool { return latest == e })
		} else if root := e.groupKey(); tl.latest[root] == e {
			delete(tl.latest, root)
		}
		for i, m := range e.moves {
			if tl.openMoves[m.resource] == (moveRef{e, i}) {
				delete(tl.openMoves, m.resource)
			}
		}
	}
	tl.entries = slices.Delete(tl.entries, 0, n)
}
