package webhook

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/drm-cluster/drm/events"
)

// A webhook's losses are in two ledger entries of constant size, each with one writer:
//
//	trimmed    by trim's LossRecorder, before it deletes events, whether or not the webhook runs
//	losses     by the webhook's holder, with the cursor: the gaps that trim has not counted
//
// Trim counts from the stored cursor. The holder may have some of those events in memory, and subtracts each one that
// it still sends. An event that it sends between trim's count and the deletion stays counted.
const (
	// TrimmedName is the name of the ledger entry and of the operator request that a LossRecorder writes.
	TrimmedName = "trimmed"
	lossesName  = "losses"
)

// span is a range of the log that includes both ends. The zero span is empty.
type span struct {
	From events.Position `json:"from,omitzero"`
	To   events.Position `json:"to,omitzero"`
}

func (s span) contains(at events.Position) bool {
	return s != span{} && at.Compare(s.From) >= 0 && at.Compare(s.To) <= 0
}

// extend makes s cover other.
func (s *span) extend(other span) {
	if other != (span{}) && (*s == span{} || other.From.Compare(s.From) < 0) {
		s.From = other.From
	}
	s.To = laterPosition(s.To, other.To)
}

func laterPosition(a, b events.Position) events.Position {
	if a.Compare(b) < 0 {
		return b
	}
	return a
}

// tally sums up losses. Its fields are described at Losses.
type tally struct {
	Events    int `json:"events,omitempty"`
	Unsettled int `json:"unsettled,omitempty"`
	Uncounted int `json:"uncounted,omitempty"`
	span
	Last   time.Time `json:"last,omitzero"`
	Reason string    `json:"reason,omitempty"`
}

// describeLoss adds the range, the reason and the time of a new loss to t.
func (t *tally) describeLoss(s span, reason string, now time.Time) {
	t.extend(s)
	t.Last, t.Reason = now.UTC(), reason
}

// trimmedRecord is the value of the ledger entry TrimmedName.
type trimmedRecord struct {
	tally
	Examined events.Position `json:"examined,omitzero"` // the newest unread event that trim has deleted, selected or not
	Batch    string          `json:"batch"`             // identifies the last deletion that is counted

	rev int64 // of the entry
}

// parseTrimmed decodes a trimmedRecord. A malformed one is empty, so that it stops neither deliveries nor trim.
func parseTrimmed(value []byte, rev int64) (r trimmedRecord) {
	if json.Unmarshal(value, &r) != nil {
		r = trimmedRecord{}
	}
	r.rev = rev
	return r
}

// lossRecord is the value of the ledger entry lossesName.
type lossRecord struct {
	tally
	Sent int `json:"sent,omitempty"` // the events that trim has counted, and that were sent from memory

	Reported    int       `json:"reported,omitempty"`    // the total of the losses that the status has shown
	MissedSince time.Time `json:"missed_since,omitzero"` // zero unless the status shows a loss
	DeliveredAt time.Time `json:"delivered_at,omitzero"` // of the first delivery since the last loss
}

// Losses sums up the events that were deleted before a webhook delivered them, since the webhook was created.
type Losses struct {
	Events int `json:"events"` // deleted before the webhook read them
	// Unsettled counts the events that were deleted while they were waiting or in doubt. They stay in Deliveries.Events.
	Unsettled int `json:"unsettled,omitempty"`
	Uncounted int `json:"uncounted,omitempty"` // gaps with an unknown number of events

	From   string    `json:"from,omitempty"` // the position of the oldest lost event
	To     string    `json:"to,omitempty"`   // the position of the newest
	Last   time.Time `json:"last"`           // when the last loss was recorded
	Reason string    `json:"reason"`         // of the last loss
}

// sumLosses combines the two records of a webhook. Both writers count the unsettled events that trim deletes, so the
// greater number applies.
func sumLosses(trimmed trimmedRecord, own lossRecord) Losses {
	l := Losses{
		Events: max(0, trimmed.Events-own.Sent) + own.Events, Unsettled: max(trimmed.Unsettled, own.Unsettled), Uncounted: own.Uncounted,
		Last: own.Last, Reason: own.Reason,
	}
	if trimmed.Last.After(own.Last) {
		l.Last, l.Reason = trimmed.Last, trimmed.Reason
	}
	if own.extend(trimmed.span); own.span != (span{}) {
		l.From, l.To = own.From.String(), own.To.String()
	}
	return l
}

// total returns the number of lost events, with one for each gap of unknown size.
func (l Losses) total() int { return l.Events + l.Unsettled + l.Uncounted }

// String returns the numbers and the range of the lost events.
func (l Losses) String() string {
	var parts []string
	if l.Events > 0 {
		parts = append(parts, formatCount(l.Events, "unread event"))
	}
	if l.Unsettled > 0 {
		parts = append(parts, formatCount(l.Unsettled, "waiting or in-doubt event"))
	}
	if l.Uncounted > 0 {
		parts = append(parts, "an unknown number of events")
	}
	if l.From == "" {
		return strings.Join(parts, " and ")
	}
	return fmt.Sprintf("%s, from %s to %s", strings.Join(parts, " and "), l.From, l.To)
}

func formatCount(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// losses is the lane's copy of both records.
type losses struct {
	trimmed trimmedRecord
	own     lossRecord
	changed bool            // own differs from the ledger
	counted events.Position // earlier runs have counted the gaps up to here
}

// adoptTrimmed replaces the copy of trim's record if r is newer.
func (l *losses) adoptTrimmed(r trimmedRecord) {
	if r.rev > l.trimmed.rev {
		l.trimmed = r
	}
}

// topicGapError is a gap in the cluster's topics, with trim's record as of after the deletion.
type topicGapError struct {
	error
	size    int
	trimmed trimmedRecord
}

func (e *topicGapError) Unwrap() error { return e.error }

// CountLost returns the number of events in the gap.
func (e *topicGapError) CountLost() int { return e.size }
