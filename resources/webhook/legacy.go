package webhook

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/state"
)

// startHistoryAtCursor begins the history of a ledger that has none. Releases up to 0.2 kept no selections and notes,
// so the fate of the events before their cursor is unknown.
func (l *lane) startHistoryAtCursor(found ledger) {
	first := l.spec.newSelection(l.position)
	if found.cursor != nil {
		first.Topics = found.cursor.Topics
	}
	forgotten := l.position
	if l.replay != nil {
		forgotten, first.Masks = l.replay.Taken, []mask{{After: l.replay.Until, Until: l.replay.Taken, Topics: []string{"*"}}}
	}
	l.resetHistory(forgotten, first)
}

// inferMatches sets the match of entries that releases up to 0.5 have attempted under the filter of s, if that filter
// reads the clock and so can't be asked again.
func (l ledger) inferMatches(s *spec) {
	if l.history == nil || !readsClock(s.Filter.String()) {
		return
	}
	for _, entries := range l.entries {
		for ref, e := range entries {
			if e.Match == "" && e.Attempt > 0 && l.history.hasOnlyRule(s, ref) {
				e.Match = s.hashRule()
				entries[ref] = e
			}
		}
	}
}

// isListUnknown reports whether err is the answer of a holder of 0.7 to a request with Ask.Seen, which changes nothing.
func isListUnknown(err error) bool {
	return errors.Is(err, ErrRefused) && strings.Contains(err.Error(), "parse operator request: want")
}

// submitWithoutLists submits the requests of p, from the index first on, to a holder of 0.7. That holder doesn't check
// whether an event has changed, so etcd does when the request for a named event is written. A selection by state is
// refused unless it has every event in that state.
func (o *Operator) submitWithoutLists(ctx context.Context, p *Plan, first int, sum *askResult) (refusal error) {
	if p.all != "" && first == 0 {
		return o.submit(ctx, p.id, Ask{Do: p.Do, All: p.all}, sum)
	}
	for _, a := range p.asks[first:] {
		if !a.Named {
			return fmt.Errorf("%w: other events have entered that state meanwhile, and the holder runs 0.7, which can't leave them out; select the events again", ErrRefused)
		}
		for _, seen := range a.Seen {
			var guards []cluster.Guard
			if seen.stored.Path != "" {
				guards = append(guards, seen.stored)
			}
			err := o.submit(ctx, p.id, Ask{Do: p.Do, Event: seen.Event}, sum, guards...)
			if errors.Is(err, state.ErrOutdated) {
				err = fmt.Errorf("%w: %s event %s: it has been replayed, retried or dropped meanwhile", ErrRefused, p.Do, eventName(seen.Event))
			}
			if err != nil && !errors.Is(err, ErrRefused) {
				return err
			}
			refusal = cmp.Or(refusal, err)
		}
	}
	return refusal
}
