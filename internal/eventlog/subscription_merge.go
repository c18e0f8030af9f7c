package eventlog

import (
	"container/heap"

	"github.com/drm-cluster/drm/events"
)

// topicReader ties a Subscription to one of its topics.
type topicReader struct {
	topic *topic
	// next is not later than the topic's first entry that the Subscription has not passed, and is nil only if there is
	// none. It may be an entry that was passed or removed; merger.seek corrects that.
	next  *entry
	index int // in the Subscription's merger
}

// merger merges the topics of a Subscription. It is a heap ordered by topicReader.next, so that finding the next entry
// doesn't visit the topics that have none.
type merger []*topicReader

// seek returns the first entry after a position in any of the topics, or nil. It passes the entries up to that
// position: only include makes it return one of them again.
func (m *merger) seek(after events.Position) *entry {
	for len(*m) > 0 {
		r := (*m)[0]
		e := r.next
		if e == nil || e.deletedRev == 0 && e.at.Compare(after) > 0 {
			return e
		}
		if r.next = r.topic.firstAfter(after); r.next == e {
			return e // deleted, but still in its topic
		}
		heap.Fix(m, 0)
	}
	return nil
}

// include makes sure that seek considers e, an entry of the topic of r.
func (m *merger) include(r *topicReader, e *entry) {
	if isBefore(e, r.next) {
		r.next = e
		heap.Fix(m, r.index)
	}
}

// isBefore reports whether a precedes b in the log. nil is the end of the log.
func isBefore(a, b *entry) bool { return a != nil && (b == nil || a.at.Compare(b.at) < 0) }

// Len implements heap.Interface.
func (m *merger) Len() int { return len(*m) }

// Less implements heap.Interface.
func (m *merger) Less(i, j int) bool { return isBefore((*m)[i].next, (*m)[j].next) }

// Swap implements heap.Interface.
func (m *merger) Swap(i, j int) {
	all := *m
	all[i], all[j] = all[j], all[i]
	all[i].index, all[j].index = i, j
}

// Push implements heap.Interface.
func (m *merger) Push(x any) {
	r := x.(*topicReader)
	r.index, *m = len(*m), append(*m, r)
}

// Pop implements heap.Interface.
func (m *merger) Pop() any {
	last := len(*m) - 1
	r := (*m)[last]
	(*m)[last], *m = nil, (*m)[:last]
	return r
}
