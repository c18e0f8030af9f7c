package redis

import (
	"errors"
	"fmt"
	"slices"
	"sync"
)

// An element leaves the processing list when it is settled. It is deleted if the sink has all of it, and otherwise moved
// to a list of its own, because Redis has the only copy.

// The suffixes that make the names of those lists from that of the processing list.
const tooLongSuffix, lostSuffix = ":too_long", ":lost"

// losses holds the positions in the pipeline whose messages will never reach the sink. It is safe for concurrent use.
type losses struct {
	mu     sync.Mutex
	ranges []positionRange // in no order
}

// positionRange is the positions from first to last. It is empty if first > last.
type positionRange struct{ first, last uint64 }

// add is pipeline.Config.OnLost.
func (l *losses) add(first, last uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := len(l.ranges); n > 0 && l.ranges[n-1].last+1 == first {
		l.ranges[n-1].last = last
	} else {
		l.ranges = append(l.ranges, positionRange{first, last})
	}
}

// overlaps reports whether a position of p is lost.
func (l *losses) overlaps(p positionRange) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.ranges, func(r positionRange) bool { return max(r.first, p.first) <= min(r.last, p.last) })
}

// forget removes the ranges that end at or before a position.
func (l *losses) forget(position uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ranges = slices.DeleteFunc(l.ranges, func(r positionRange) bool { return r.last <= position })
}

// removal takes adjacent elements from the start of the processing list.
type removal struct {
	elements [][]byte
	suffix   string // of the list to which they are moved; empty if they are deleted
}

// hasSettled reports whether the first queued element can be removed.
func (r *listReader) hasSettled() bool {
	return len(r.queued) > 0 && r.out.IsSettled(r.queued[0].last)
}

// planRemovals returns the removals of the settled elements, and the number of those.
func (r *listReader) planRemovals() (removals []removal, n int) {
	for settled := r.out.Settled(); n < len(r.queued) && r.queued[n].last <= settled; n++ {
		e, suffix := r.queued[n], ""
		if e.data == nil {
			suffix = tooLongSuffix
		} else if r.lost.overlaps(e.positionRange) {
			suffix = lostSuffix
		}
		if n == 0 || removals[len(removals)-1].suffix != suffix {
			removals = append(removals, removal{suffix: suffix})
		}
		last := &removals[len(removals)-1]
		last.elements = append(last.elements, e.data)
	}
	return removals, n
}

// removeSettled removes the settled elements from the processing list, which must be watched. It forgets them first: if
// the removal fails, they are delivered again, and no others are removed in their place. If the list has changed, it
// forgets all.
func (r *listReader) removeSettled() error {
	removals, n := r.planRemovals()
	if n == 0 {
		return nil
	}
	if same, err := r.confirmQueued(n); !same {
		r.forgetQueued(len(r.queued))
		return err
	}
	r.lost.forget(r.queued[n-1].last)
	r.forgetQueued(n)
	var commands [][]any
	for _, step := range removals {
		if step.suffix == "" {
			commands = append(commands, []any{"LTRIM", r.processing, len(step.elements), -1})
		} else {
			commands = append(commands, r.describeMove(step).commands()...)
		}
	}
	if slices.ContainsFunc(removals, func(step removal) bool { return step.suffix == lostSuffix }) {
		r.out.Warn(fmt.Errorf("lost elements are kept in the list %s", r.processing+lostSuffix))
	}
	if err := r.execWatched(commands...); !isOutOfMemory(err) {
		return err
	}
	return r.removeFromFullServer(removals)
}

// describeMove returns the move for a removal that has a suffix.
func (r *listReader) describeMove(step removal) listMove {
	m := listMove{count: len(step.elements), from: r.processing, fromEnd: "LEFT", to: r.processing + step.suffix, toEnd: "RIGHT"}
	if step.suffix == tooLongSuffix {
		m.minSize = int(r.spec.MaxPayload) + 1
	}
	return m
}

// removeExcluded removes the queued elements that had no item, although earlier ones are not settled. They would
// otherwise take the room of the later element that decides about those.
func (r *listReader) removeExcluded() error {
	isExcluded := func(e queuedElement) bool { return e.first > e.last }
	excluded, size := [][]byte(nil), 0
	for _, e := range r.queued {
		if isExcluded(e) {
			excluded, size = append(excluded, e.data), size+len(e.data)
		}
	}
	if len(excluded) == 0 || r.keepsExcluded {
		return nil
	}
	switch err := r.removeByValue(r.processing, 1, excluded); {
	case errors.Is(err, errFull): // the user may not run LREM
		r.keepsExcluded = true
		return nil
	case err != nil:
		r.forgetQueued(len(r.queued))
		return err
	}
	r.queued, r.queuedBytes = slices.DeleteFunc(r.queued, isExcluded), r.queuedBytes-size
	return nil
}
