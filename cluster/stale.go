package cluster

import (
	"encoding/json"
	"fmt"
	"time"
)

const (
	// leastStale is how old a view is at least when it is reported as stale. Under a TTL above the default, that is half
	// of the TTL: until then the node renews its leases, and an election of etcd takes less.
	leastStale = 4 * time.Second
	// pausedAfter is how long the loop must not have turned for its process to count as paused.
	pausedAfter = 2 * time.Second
)

// Stale reports that a node's view of the cluster is out of date, because the store doesn't answer it. Whatever the
// node says about other nodes and their resources is the state at Since.
type Stale struct {
	Node    string    `json:"node"`
	Since   time.Time `json:"since"`   // when the store last answered, or the node started
	Stopped bool      `json:"stopped"` // the node runs no resources
}

// Error says for people what has happened and what to do.
func (s *Stale) Error() string {
	effect := "it stops all its resources if its leases are not renewed in time"
	if s.Stopped {
		effect = "it runs no resources, and neither does any other node that can't reach etcd"
	}
	return fmt.Sprintf("node %s has had no contact with etcd since %s; %s; check etcd (etcdctl endpoint health) and the network to it, "+
		"and the node resumes by itself", s.Node, s.Since.UTC().Format(time.RFC3339), effect)
}

// MarshalJSON adds the text of Error as "detail".
func (s *Stale) MarshalJSON() ([]byte, error) {
	type fields Stale
	return json.Marshal(struct {
		*fields
		Detail string `json:"detail"`
	}{(*fields)(s), s.Error()})
}

// freshness is what the loop knows about the age of its view, across terms.
type freshness struct {
	stale         *Stale  // nil: the view is fresh; replaced, never changed
	reportedStale bool    // ViewStale was emitted, and ViewFresh not yet
	fencedAt      Instant // the last renewal of a term that was fenced, until the next listing; else 0
	turnedAt      Instant // the last call of updateStale
	wokeAt        Instant // when the loop last went on after it had been paused
}

// updateStale brings l.stale up to date, and reports whether it has changed.
func (l *Loop) updateStale(now Instant) (changed bool) {
	if l.turnedAt != 0 && now.Sub(l.turnedAt) > pausedAfter {
		l.wokeAt = now
	}
	l.turnedAt = now
	was, contact := l.stale, l.view.fresh
	switch {
	case !l.view.listing.done:
		contact = now // the first call sets Since
	case l.fencedAt != 0:
		contact = min(contact, l.fencedAt)
	case now.Sub(contact) <= max(leastStale, l.term.timing.usefulFor):
		l.stale = nil
		if l.reportedStale {
			l.reportedStale = false
			l.tell(Event{Type: ViewFresh, Gap: time.Since(was.Since)})
		}
		return was != nil
	}
	next := Stale{Node: l.cfg.Self.ID, Stopped: !l.registered || l.over != nil}
	switch {
	case was == nil:
		next.Since = time.Now().Add(contact.Sub(now)).UTC().Truncate(time.Millisecond)
	case was.Stopped == next.Stopped:
		return false
	default:
		next.Since = was.Since
	}
	l.stale = &next
	if l.registered && !l.reportedStale { // between two attempts to join, the store is not asked
		l.reportedStale = true
		e := Event{Type: ViewStale, Gap: now.Sub(contact), Err: l.stale}
		if l.wokeAt > contact {
			e.Reason = "paused"
		}
		l.tell(e)
	}
	return true
}

// markUnknown removes from info the claims that a stale view can't make.
func (info *ClusterInfo) markUnknown(stale *Stale) {
	info.Stale, info.Held = stale, 0
	for i := range info.Nodes {
		if info.Nodes[i].State != stateGone {
			info.Nodes[i].State = stateUnknown
		}
	}
}
