package httppoll

import (
	"fmt"

	"github.com/drm-cluster/drm/resources/internal/paging"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// minListing is the length below which a list may well be replaced whole between two polls, and miss nothing.
const minListing = 5

// listing describes the items of one poll. Many servers list only their newest items, as RSS feeds do. If more arrive
// between two polls than the list has room for, some are never listed. All that shows is that the lists of the two polls
// have nothing in common.
type listing struct {
	Source string `json:"source,omitempty"` // see spec.hashListSource; earlier releases store none
	Count  int    `json:"count"`
	// First and Last are keys. One of them is the newest item, whether or not the filter has accepted it.
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
	// Overlaps means that a poll has listed an item of an earlier one. Some servers return each item only once.
	Overlaps bool `json:"overlaps,omitempty"`
	// Interrupted means that a later poll may have delivered pages without finding an overlap, and has not finished.
	// Known items then don't show that the list still reaches back to this one.
	Interrupted bool `json:"interrupted,omitempty"`
}

// add records the next item of the list. previous is the listing of the last poll.
func (l *listing) add(key uint64, isKnown bool, previous listing) {
	if l.Count == 0 {
		l.First = key
	}
	l.Count, l.Last = l.Count+1, key
	l.Overlaps = l.Overlaps || previous.Count > 0 && (isKnown && !previous.Interrupted || key == previous.First || key == previous.Last)
}

// hasListing reports whether polls are compared. They are not if the request selects the items by a cursor or by time.
func (s *spec) hasListing() bool { return s.Cursor.Extract.Empty() && !s.requests.Uses("time") }

// hashListSource identifies the list that a spec reads, and the keys of its items. An edit of filter or transform keeps
// both.
func (s *spec) hashListSource() string {
	return shortHash(s.hashRequest(), s.Emit, s.Items.String(), s.ID.String(), fmt.Sprint(s.HashIgnore))
}

// compareListing adds the ids of a page to the listing of this poll. Call it before the items are queued, because they
// hide the gap from the next poll once they are known.
func (r *round) compareListing(ids []string) {
	if !r.spec.hasListing() {
		return
	}
	for _, id := range ids {
		key := hashKey(id)
		_, isKnown := r.out.known[key]
		r.out.seen.add(key, isKnown, r.record.Listing)
	}
	switch store := r.out.store; {
	case r.spec.Pagination.Type == paging.None:
		r.reportMovedList()
	case len(ids) > 0 && !r.out.seen.Overlaps && store.record.Listing.Overlaps && !store.record.Listing.Interrupted:
		store.record.Listing.Interrupted, store.unsaved = true, true
	}
}

// reportMovedList queues a gap if the list has moved past the last poll's. The missing items came after that poll
// began.
func (r *round) reportMovedList() {
	if previous, now := r.record.Listing, r.out.seen; previous.Overlaps && !now.Overlaps && now.Count >= max(previous.Count, minListing) {
		r.out.feed.EndGap(sink.Gap{From: r.since, Reason: fmt.Sprintf(
			"all %d listed items are new, so earlier ones may never have been listed; poll more often, or read more pages", now.Count)})
	}
}

// recordListing makes the listing of this poll the last one. It stores the first sign that the list overlaps without
// waiting for the sink, or the next holder after a crash would report no gap for a list that has moved on.
func (r *round) recordListing() error {
	previous, now, store := r.record.Listing, r.out.seen, r.out.store
	if now.Count == 0 {
		now = previous
		now.Overlaps = r.unchanged && previous.Count > 0
	}
	if now.Source = previous.Source; now.Source == "" && now.Count > 0 {
		now.Source = r.spec.hashListSource()
	}
	now.Overlaps = now.Overlaps || previous.Overlaps
	r.record.Listing = now
	if store.record.Listing.Overlaps || !now.Overlaps || now.Count < minListing {
		return nil
	}
	store.record.Listing.Overlaps, store.unsaved = true, true
	return store.writeSettled(store.held, nil)
}
