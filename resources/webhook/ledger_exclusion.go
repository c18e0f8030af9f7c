package webhook

import (
	"context"
	"slices"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/lease"
)

// An exclusion keeps an edit from sending what was skipped. If a run dies with a lazy cursor (reader_lazy.go), nobody
// knows how far it has skipped. So its selection still excludes events in the range (After, Until], from that cursor to
// the edit.
type exclusion struct {
	selection
	rule *spec // compiled on first use
}

// compileRule returns a spec with the event_types and the filter of s. A filter that doesn't compile excludes nothing.
func (s *selection) compileRule() *spec {
	rule := &spec{EventTypes: s.Types}
	if rule.Filter.UnmarshalText([]byte(s.Filter)) != nil {
		return &spec{EventTypes: s.Types}
	}
	return rule
}

// wasSkipped reports whether one of the exclusions of s applies to e.
func (s *selection) wasSkipped(e *events.Event) bool {
	for i := range s.Exclusions {
		x := &s.Exclusions[i]
		if e.At.Compare(x.After) <= 0 || e.At.Compare(x.Until) > 0 || !matchAny(x.Topics, e.Topic) {
			continue
		}
		if x.rule == nil {
			x.rule = x.compileRule()
		}
		if x.rule.excludesEvent(e) {
			return true
		}
	}
	return false
}

// clipExclusions returns the parts of exclusions that are after a position.
func clipExclusions(exclusions []exclusion, after events.Position) (rest []exclusion) {
	for _, x := range exclusions {
		if x.After = laterPosition(x.After, after); x.After.Compare(x.Until) < 0 {
			rest = append(rest, x)
		}
	}
	return rest
}

// liftExclusions lets a replay send the skipped events up to until, or all if until is nil.
func (s *selection) liftExclusions(until *events.Position) {
	if until == nil {
		s.Exclusions = nil
	} else {
		s.Exclusions = clipExclusions(s.Exclusions, *until)
	}
}

// countSkipped returns how many events at the start of unread, which are after the stored cursor, the holder skips
// without writing that cursor. unread must be in log order.
func (l ledger) countSkipped(ctx context.Context, store *lease.Store, unread []eventlog.Listed) (n int, _ error) {
	if l.history == nil || !l.cursor.Lazy {
		return 0, nil
	}
	rule := l.history.current().compileRule()
	for chunk := range slices.Chunk(unread, eventsPerRead) {
		found, err := readEvents(ctx, store, chunk)
		if err != nil {
			return 0, err
		}
		for _, e := range found {
			if e != nil && !rule.excludesEvent(e) {
				return n, nil
			}
			n++
		}
	}
	return n, nil
}

// passIfSkipped moves the cursor of l, in memory, to the event e if the holder skips that without writing the cursor.
func (l ledger) passIfSkipped(ctx context.Context, store *lease.Store, e eventlog.Listed) error {
	n, err := l.countSkipped(ctx, store, []eventlog.Listed{e})
	if n > 0 && e.At.Compare(l.cursor.At) > 0 {
		l.cursor.At, l.cursor.Behind = e.At, nil
	}
	return err
}
