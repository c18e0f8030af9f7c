package history

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// etcdOutage is a period in which this node had no contact with etcd, and its aftermath. Nodes that stop their
// resources and rejoin because of the outage belong to its entry: none of them has died.
type etcdOutage struct {
	*entry
	observer string
	terms    map[string]cluster.TermID // each node's term when the outage began
	down     map[string]bool           // nodes whose terms the outage has ended, and that have not rejoined
	// aftermath is for how long after the outage leases may still expire because of it.
	aftermath time.Duration
}

// Observe receives the events of the node's loop, and records when the view becomes stale or fresh. It ignores
// staleness with a reason, such as a paused process, which is not an outage. Observe doesn't block.
func (h *History) Observe(e cluster.Event) {
	if e.Type == cluster.ViewStale && e.Reason == "" || e.Type == cluster.ViewFresh {
		h.queue.push(update{at: e.Time, event: &e})
	}
}

// beginLocalEntry begins an entry that this node has observed, and that has no revision. Its ID is the current revision,
// or follows all others.
func (tl *timeline) beginLocalEntry(c cause) *entry {
	id := max(tl.rev, tl.startRev+1)
	if n := len(tl.entries); n > 0 {
		id = max(id, tl.entries[n-1].id+1)
	}
	return tl.beginEntry(c, id)
}

// endLocalEntry ends an outage or an alarm.
func (tl *timeline) endLocalEntry(e *entry) {
	e.until, e.last = tl.now, tl.now
	tl.recordChange(change{rev: tl.rev + 1, entry: e, move: -1})
}

// recordAlarm begins or ends the entry of an alarm. name is the current alarm of etcd, or "".
func (tl *timeline) recordAlarm(name string) {
	if e := tl.alarm; e != nil && e.isOngoing() {
		if e.why == name {
			return
		}
		tl.endLocalEntry(e)
	}
	if name != "" {
		tl.beginLocalEntry(cause{what: Alarm, why: name})
	}
}

// beginOutage begins the entry of an outage.
func (tl *timeline) beginOutage(stale *cluster.Stale) {
	tl.closeOutage()
	o := &etcdOutage{observer: stale.Node, terms: map[string]cluster.TermID{}, down: map[string]bool{}}
	o.entry = tl.beginLocalEntry(cause{what: Outage, why: fmt.Sprintf("node %s has no contact with etcd", stale.Node)})
	o.at = stale.Since
	for id, n := range tl.nodes {
		o.terms[id], o.aftermath = n.Term, max(o.aftermath, 2*time.Duration(n.TTL))
	}
	tl.outage = o
}

// endOutage records that etcd responds again.
func (tl *timeline) endOutage() {
	o := tl.outage
	if o == nil || !o.until.IsZero() {
		return
	}
	tl.endLocalEntry(o.entry)
	o.why = fmt.Sprintf("node %s had no contact with etcd for %v", o.observer, o.until.Sub(o.at).Round(100*time.Millisecond))
}

// explains reports whether a node's term has ended because of the outage.
func (o *etcdOutage) explains(was node, note *cluster.Over, now time.Time) bool {
	switch {
	case o == nil || o.terms[was.ID] != was.Term:
		return false
	case note == nil:
		return true
	}
	return note.Ended == "" && (o.until.IsZero() || now.Add(-time.Duration(note.Silent)).Before(o.until))
}

// absorbEnd attributes the end of a node's term, and the moves of its resources, to the outage.
func (tl *timeline) absorbEnd(id string) {
	tl.outage.down[id] = true
	tl.latest[cause{what: Lost, node: id}.groupKey()] = tl.outage.entry
}

// absorbJoin reports whether a joining node is only returning from the outage, and if so marks it as returned.
func (o *etcdOutage) absorbJoin(id string) bool {
	if o == nil || !o.down[id] {
		return false
	}
	delete(o.down, id)
	return true
}

// settleOutage closes the outage once its aftermath is over.
func (tl *timeline) settleOutage() {
	if o := tl.outage; o != nil && !o.until.IsZero() && tl.now.Sub(o.until) > o.aftermath {
		tl.closeOutage()
	}
}

// closeOutage records the nodes that have not come back, and whether other nodes were spared.
func (tl *timeline) closeOutage() {
	o := tl.outage
	if o == nil {
		return
	}
	tl.outage = nil
	for id, n := range tl.nodes {
		if o.terms[id] == n.Term && o.terms[o.observer] != tl.nodes[o.observer].Term {
			o.node, o.why = o.observer, o.why+"; other nodes kept running"
			tl.recordChange(change{rev: tl.rev + 1, entry: o.entry, move: -1})
			break
		}
	}
	for _, id := range slices.Sorted(maps.Keys(o.down)) {
		tl.beginEntry(cause{Lost, id, "it has not come back since the outage of etcd"}, tl.rev)
	}
}
