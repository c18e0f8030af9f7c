package httppoll

import (
	"fmt"
	"time"

	"github.com/drm-cluster/drm/resources"
)

// minListing is the length below which a list may well be replaced whole between two polls, and miss nothing.
const minListing = 5

// listing describes the items of one poll. Many servers list only their newest items, as RSS feeds do. If more arrive
// between two polls than the list has room for, some are never listed. All that shows is that the lists of the two polls
// have nothing in common.
type listing struct {
	Count int `json:"count"`
	// First and Last are keys. One of them is the newest item, whether or not the filter has accepted it.
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
	// Overlaps means that a poll has listed an item of an earlier one. Some servers return each item only once.
	Overlaps bool `json:"overlaps,omitempty"`
}

// add records the next item of the list. previous is the listing of the last poll.
func (l *listing) add(key uint64, isKnown bool, previous listing) {
	if l.Count == 0 {
		l.First = key
	}
	l.Count, l.Last = l.Count+1, key
	l.Overlaps = l.Overlaps || previous.Count > 0 && (isKnown || key == previous.First || key == previous.Last)
}

// compareListing queues a gap if the list has moved past the last poll's, and records the new listing. It does nothing
// if the request selects the items by a cursor or by time.
func (r *round) compareListing() {
	previous, now := r.record.Listing, r.seen
	switch {
	case !r.spec.Cursor.Extract.Empty() || r.spec.usesPlaceholder("time") || r.stream.Framing != "":
		return
	case now.Count == 0:
		r.record.Listing.Overlaps = previous.Overlaps || r.unchanged && previous.Count > 0
		return
	case previous.Overlaps && !now.Overlaps && now.Count >= max(previous.Count, minListing):
		r.feed.QueueGap(resources.Gap{From: r.since, To: time.Now(), Reason: fmt.Sprintf(
			"all %d listed items are new, so earlier ones may never have been listed; poll more often, or read more pages", now.Count)})
	}
	now.Overlaps = now.Overlaps || previous.Overlaps
	r.record.Listing = now
}

// saveFirstOverlap stores the first sign that the list overlaps, and doesn't wait for the sink. Without that sign, the
// next holder after a crash would report no gap for a list that has moved on.
func (r *round) saveFirstOverlap() error {
	stored, now := &r.poller.record.Listing, r.record.Listing
	if stored.Overlaps || !now.Overlaps || now.Count < minListing {
		return nil
	}
	stored.Overlaps, r.unsaved = true, true
	return r.writeSettled(r.claim.Held, nil)
}
