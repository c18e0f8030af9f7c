package webhook

import (
	"fmt"
	"slices"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
)

// selection is the rule by which a webhook selected events from one range of the log. A new selection starts when the
// spec's topics, event_types or filter change, and when a replay rewinds the log. The ledger retains the latest ones,
// so that Operator.Find can derive the fate of a settled event without a record for each event.
type selection struct {
	After  events.Position `json:"after"`
	Until  events.Position `json:"until,omitzero"` // for the current selection, the cursor applies instead
	Topics []string        `json:"topics,omitempty"`
	Types  []string        `json:"event_types,omitempty"`
	Filter string          `json:"filter,omitempty"`
	Masks  []mask          `json:"masks,omitempty"`

	Exclusions []exclusion `json:"exclusions,omitempty"`
}

// mask excludes events in the range (After, Until] from a selection. Normally it excludes those whose topic matches
// Topics, because they were consumed before. With Others it excludes those whose topic doesn't match, because that
// topic was added later.
type mask struct {
	After  events.Position `json:"after,omitzero"`
	Until  events.Position `json:"until"`
	Topics []string        `json:"topics"`
	Others bool            `json:"others,omitempty"`
}

// selectionHistory is the value of the ledger entry "selections".
type selectionHistory struct {
	// Forgotten is the position up to which the record is incomplete: an older release has held the webhook, or a
	// limit was reached.
	Forgotten  events.Position `json:"forgotten,omitzero"`
	Selections []selection     `json:"selections"`      // oldest first
	Skips      []skip          `json:"skips,omitempty"` // oldest first
}

const (
	maxSelections = 32
	maxMasks      = 16
)

// matchAny reports whether name matches one of globs.
func matchAny(globs []string, name string) bool {
	return slices.ContainsFunc(globs, func(g string) bool { return eventlog.Match(g, name) })
}

// findMask returns the mask that excludes an event, or nil.
func (s *selection) findMask(topic string, at events.Position) *mask {
	for i, m := range s.Masks {
		if at.Compare(m.After) > 0 && at.Compare(m.Until) <= 0 && matchAny(m.Topics, topic) != m.Others {
			return &s.Masks[i]
		}
	}
	return nil
}

// classifyEvent applies s to an event in its range of the log, as the holder did, and returns the resulting state.
func (s *selection) classifyEvent(listed eventlog.Listed, read func() (events.Event, error)) (_ State, reason string, _ error) {
	switch m := s.findMask(listed.Topic, listed.At); {
	case !matchAny(s.Topics, listed.Topic) || m != nil && m.Others:
		return Skipped, "the event was published before its topic was added", nil
	case m != nil:
		return Skipped, "", nil // an earlier selection has decided
	case readsClock(s.Filter):
		return Unknown, "the event was delivered or filtered out; the filter depends on the time", nil
	}
	rule := spec{EventTypes: s.Types}
	e, err := read()
	if err == nil {
		err = rule.Filter.UnmarshalText([]byte(s.Filter))
	}
	if err != nil {
		return "", "", fmt.Errorf("find event %s: %w", eventName(listed.Ref()), err)
	}
	if wanted, _ := rule.selects(&e); !wanted || s.wasSkipped(&e) { // if the filter fails, the event is a dead letter or has a note
		return Skipped, "excluded by event_types or filter", nil
	}
	return Delivered, "", nil
}

// current returns the selection in use.
func (h *selectionHistory) current() *selection { return &h.Selections[len(h.Selections)-1] }

// forget marks the history as incomplete up to a position.
func (h *selectionHistory) forget(until events.Position) {
	if until.Compare(h.Forgotten) > 0 {
		h.Forgotten = until
	}
}

// findReplayEnd returns the position up to which the current topics were consumed before the current selection.
func (h *selectionHistory) findReplayEnd() (end events.Position) {
	for _, s := range h.Selections[:len(h.Selections)-1] {
		if len(subtract(h.current().Topics, s.Topics)) == 0 {
			end = laterPosition(end, s.Until)
		}
	}
	return end
}

// excludesEvent reports whether an event after the cursor can't be lost, because the current selection masks it or an
// earlier one has consumed it. h may be nil.
func (h *selectionHistory) excludesEvent(topic string, at events.Position) bool {
	if h == nil {
		return false
	}
	return h.current().findMask(topic, at) != nil || slices.ContainsFunc(h.Selections[:len(h.Selections)-1], func(s selection) bool {
		return at.Compare(s.After) > 0 && at.Compare(s.Until) <= 0 && matchAny(s.Topics, topic) && s.findMask(topic, at) == nil
	})
}

// maxSkips limits the skips in a history. The oldest are dropped.
const maxSkips = 16

func (h *selectionHistory) setSkips(skips []skip) { h.Skips = skips[max(0, len(skips)-maxSkips):] }

// findSkip returns the index of the skip that contains a position, or -1. h may be nil.
func (h *selectionHistory) findSkip(at events.Position) int {
	if h == nil {
		return -1
	}
	return slices.IndexFunc(h.Skips, func(s skip) bool { return s.contains(at) })
}

// removeSkips takes the range (after, until] out of the skips. A nil until is the end of the log.
func (h *selectionHistory) removeSkips(after events.Position, until *events.Position) {
	var rest []skip
	for _, s := range h.Skips {
		before, later := s, s
		if after.Compare(s.Until) < 0 {
			before.Until = after
		}
		if before.After.Compare(before.Until) < 0 {
			rest = append(rest, before)
		}
		if until == nil || until.Compare(s.Until) >= 0 {
			continue
		}
		if until.Compare(s.After) > 0 {
			later.After = *until
		}
		rest = append(rest, later)
	}
	h.setSkips(rest)
}

// SkippedRange describes events that a webhook has not sent, because it was removed and put again.
type SkippedRange struct {
	After  string    `json:"after"`            // the position before the first event
	Until  string    `json:"until"`            // the position up to which events were skipped
	Events int       `json:"events,omitempty"` // how many are still in the log, before filtering; 0 for a stream
	Since  time.Time `json:"since"`
	Reason string    `json:"reason"`
	Replay string    `json:"replay"` // the command that sends them
}

// listSkips returns the skips of the webhook id, without their numbers of events. h may be nil.
func (h *selectionHistory) listSkips(id string) (ranges []SkippedRange) {
	if h == nil {
		return nil
	}
	for _, s := range h.Skips {
		ranges = append(ranges, SkippedRange{After: s.After.String(), Until: s.Until.String(), Since: s.Since, Reason: s.Reason, Replay: s.formatReplay(id)})
	}
	return ranges
}

// hasOnlyRule reports whether the event ref was read under the event_types and filter of s, and under no others.
func (h *selectionHistory) hasOnlyRule(s *spec, ref string) (wasRead bool) {
	_, _, at, _ := eventlog.ParseRef(ref)
	for i, sel := range h.Selections {
		if at.Compare(sel.After) <= 0 || i < len(h.Selections)-1 && at.Compare(sel.Until) > 0 {
			continue
		}
		if sel.Filter != s.Filter.String() || !slices.Equal(sel.Types, s.EventTypes) {
			return false
		}
		wasRead = true
	}
	return wasRead
}

// skip is a range (After, Until] of the log that a webhook has passed over when it was removed and put again, and that
// no operator has replayed.
type skip struct {
	After  events.Position `json:"after"`
	Until  events.Position `json:"until"`
	Since  time.Time       `json:"since"` // when it was passed over
	Reason string          `json:"reason"`
}

func (s skip) contains(at events.Position) bool {
	return at.Compare(s.After) > 0 && at.Compare(s.Until) <= 0
}

// formatReplay returns the command that makes the webhook id send the events of s.
func (s skip) formatReplay(id string) string {
	return fmt.Sprintf("drm replay %s/%s --since %s --until %s", Kind, id, s.After, s.Until)
}

// explain returns the reason of s and its remedy, for the webhook id.
func (s skip) explain(id string) string {
	return s.Reason + "; to send the skipped events, run: " + s.formatReplay(id)
}
