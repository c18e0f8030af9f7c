package source

import (
	"errors"
	"maps"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/resources/internal/paging"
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

// absences remembers which of a source's resources the last passes have not listed. A new run begins without any.
type absences struct {
	counts map[cluster.Key]int // of consecutive passes
	order  digest              // of the last pass; see desiredSet
}

// confirmRemovals records the removals that a pass with several pages suggests, and returns those that are safe.
func (a *absences) confirmRemovals(removals []state.Edit, order digest) (confirmed []state.Edit) {
	counts := make(map[cluster.Key]int, len(removals))
	for _, edit := range removals {
		n := a.counts[edit.Key] + 1
		if counts[edit.Key] = n; n >= minAbsences || n > 1 && order == a.order {
			confirmed = append(confirmed, edit)
		}
	}
	a.counts, a.order = counts, order
	return confirmed
}

// withholdRemovals takes the removals out of p that a complete pass does not prove.
func (rc *reconciler) withholdRemovals(p *plan, desired *desiredSet) {
	suggested := len(p.remove)
	maps.DeleteFunc(rc.absences.counts, func(k cluster.Key, _ int) bool { return desired.specs[k].page > 0 })
	switch {
	case desired.pages == 1:
	case suggested > 0 && desired.hasOverlap && rc.spec.Pagination.Type != paging.ByToken: // a token may be inclusive
		p.remove, p.problems = nil, append(p.problems, problem{err: errUnstableOrder})
	default:
		p.remove = rc.absences.confirmRemovals(p.remove, desired.order)
	}
	p.delaysRemoval = p.delaysRemoval || len(p.remove) < suggested
}
