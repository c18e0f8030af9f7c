package paging

import (
	"errors"
	"fmt"
	"hash/maphash"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/specs"
)

// Pages are no snapshot. If b is deleted after the first page was read, d moves up to that page, and no page lists it:
//
//	a b c │ d e f  ─▶  a c d │ e f g
//
// So an entry counts as gone only if two passes in a row have listed the same ids in the same order, or, in a list that
// keeps changing, if minAbsences passes in a row lack it.
const minAbsences = 4

// errUnstableOrder describes a list that may hide the same entry in every pass, such as one that is sorted by activity.
var errUnstableOrder = errors.New("an entry was on two pages, so another may have been on none, and nothing is removed; " +
	"if that persists, ask the server to sort by id or creation, oldest first")

// Listing describes a pass that has read a list to its end.
type Listing struct {
	Pages        int
	HasOverlap   bool // two pages have the same entry
	HasMissingID bool // an entry has no id, so it could stand for any other

	order uint64 // a hash of the ids, as they were listed
}

// AddID records the id of the next entry.
func (l *Listing) AddID(id string) { l.order = maphash.Comparable(requestSeed, orderedID{l.order, id}) }

type orderedID struct {
	before uint64
	id     string
}

// Removals decides which of the entries that a complete list lacks are gone. K identifies an entry. A run sets the
// exported fields, and keeps one Removals for all its passes.
type Removals[K comparable] struct {
	Max      float64 // the spec's max_removal
	PageType string  // the spec's pagination.type
	// Owner and Noun name the resource and its entries in errors, such as "source" and "resources".
	Owner, Noun string

	absences map[K]int // the consecutive passes that have lacked an entry
	order    uint64    // of the last pass
}

// Decision is the result of Removals.Decide.
type Decision[K comparable] struct {
	Gone []K   // the entries to remove now
	Err  error // why none is removed, or nil
	// KnownAtRefusal is the number of known entries when the removal was first refused, or 0. The caller stores it for the
	// next decision, so that entries which are added meanwhile don't make the refused removal look small.
	KnownAtRefusal int
	IsDelayed      bool // a later pass may remove more, even if the list stays the same
}

// CheckMaxRemoval validates the field max_removal.
func CheckMaxRemoval(fraction float64) error {
	return specs.InvalidIf(fraction < 0 || fraction > 1, "max_removal", "is out of range; it must be from 0 to 1")
}

// Decide returns which of the missing entries the list proves to be gone. known is the number of entries before the pass,
// and knownAtRefusal is from the last Decision.
func (r *Removals[K]) Decide(list Listing, missing []K, known, knownAtRefusal int) (d Decision[K]) {
	if knownAtRefusal > 0 {
		known = min(known, knownAtRefusal)
	}
	before, n := r.absences, len(missing)
	r.absences = nil
	switch {
	case n > 0 && list.HasMissingID:
		return Decision[K]{KnownAtRefusal: known, Err: fmt.Errorf(
			"%d %s of this %s are no longer listed; they are kept while an entry has no id, because it could be any of them", n, r.Noun, r.Owner)}
	case control.ExceedsMaxRemoval(n, known, r.Max):
		return Decision[K]{KnownAtRefusal: known, Err: fmt.Errorf(
			"%d %s of this %s are no longer listed, which exceeds max_removal (%g) of its %d %[2]s; they are kept. To remove them, raise max_removal",
			n, r.Noun, r.Owner, r.Max, known)}
	case n == 0 || list.Pages == 1:
		return Decision[K]{Gone: missing}
	}
	r.absences = make(map[K]int, n)
	if list.HasOverlap && r.PageType != ByToken { // a token may be inclusive
		for _, k := range missing {
			r.absences[k] = before[k]
		}
		return Decision[K]{Err: errUnstableOrder, IsDelayed: true}
	}
	for _, k := range missing {
		count := before[k] + 1
		if r.absences[k] = count; count >= minAbsences || count > 1 && list.order == r.order {
			d.Gone = append(d.Gone, k)
		}
	}
	r.order, d.IsDelayed = list.order, len(d.Gone) < n
	return d
}

// Reset forgets the absences so far. Call it after a pass that has ended before the list did.
func (r *Removals[K]) Reset() { r.absences = nil }

// ExplainUnread returns the error that reports a pass which has not read the whole list, for the given reason.
func ExplainUnread(reason error) error {
	return fmt.Errorf("the list is incomplete, so nothing is removed: %w", reason)
}
