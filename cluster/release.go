package cluster

import (
	"fmt"
	"slices"
)

// oldestPeerMark is the newest storage format of release 0.7, the oldest release with which this one shares a cluster.
const oldestPeerMark = "trigger/1"

// Formats is what a node announces in Node.Reads. This release writes all of them unconditionally, but a node of 0.7
// uses each only while every live node lists it. Without node/2, for example, it would wait for a lost node's leases to
// expire, instead of taking over early.
var Formats = []string{"claim/2", "node/2", "runs/1", "event/2", "event/3", "restart/1", "restart/2", oldestPeerMark}

// OldNodeRemedy says what to do about a node that IsTooOld.
const OldNodeRemedy = "upgrade it to 0.7 first, or stop it"

// IsTooOld reports whether n runs release 0.6 or an older one, with which this release shares no cluster.
func (n *Node) IsTooOld() bool { return !slices.Contains(n.Reads, oldestPeerMark) }

// waitsForOldNode reports whether a node that is too old keeps this one from joining, and emits that once for each such
// node. The term goes on, because the key may be that of a dead node in restored data, which ends with its lease.
func (l *Loop) waitsForOldNode() bool {
	i := slices.IndexFunc(l.view.members, (*peer).IsTooOld)
	if i < 0 {
		return false
	}
	if p := l.view.members[i]; p.Term != l.awaitedOldNode {
		l.awaitedOldNode = p.Term
		l.emit(Event{Type: TermWaiting, Node: p.id, Err: fmt.Errorf("join cluster: node %s runs drm 0.6 or older; %s", p.id, OldNodeRemedy)})
	}
	return true
}
