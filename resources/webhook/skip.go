package webhook

import (
	"fmt"
	"slices"
	"time"

	"github.com/drm-cluster/drm/events"
)

// skip is a range (After, Until] of the log that a webhook has passed over when it was removed and put again, and that
// no operator has replayed.
type skip struct {
	After  events.Position `json:"after"`
	Until  events.Position `json:"until"`
	Since  time.Time       `json:"since"` // when it was passed over
	Reason string          `json:"reason"`
}

// maxSkips limits the skips in a history. The oldest are dropped.
const maxSkips = 16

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

func (h *history) setSkips(skips []skip) { h.Skips = skips[max(0, len(skips)-maxSkips):] }

// findSkip returns the index of the skip that contains a position, or -1. h may be nil.
func (h *history) findSkip(at events.Position) int {
	if h == nil {
		return -1
	}
	return slices.IndexFunc(h.Skips, func(s skip) bool { return s.contains(at) })
}

// removeSkips takes the range (after, until] out of the skips. A nil until is the end of the log.
func (h *history) removeSkips(after events.Position, until *events.Position) {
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
func (h *history) listSkips(id string) (ranges []SkippedRange) {
	if h == nil {
		return nil
	}
	for _, s := range h.Skips {
		ranges = append(ranges, SkippedRange{After: s.After.String(), Until: s.Until.String(), Since: s.Since, Reason: s.Reason, Replay: s.formatReplay(id)})
	}
	return ranges
}
