package webhook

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
