package natslog

import (
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
)

// lossError reports messages that were deleted before they were read.
type lossError struct {
	gap    eventlog.GapError
	stream string
	known  int // how many are certainly lost
	count  int // the same, if the reader is unfiltered, and so knows of every one
}

func (e *lossError) Error() string {
	if e.known == 0 {
		return fmt.Sprintf("messages %s to %s of stream %s were deleted while the webhook wasn't reading, and NATS can't tell "+
			"whether any was meant for it; raise the stream's limits", e.gap.From, e.gap.To, e.stream)
	}
	return fmt.Sprintf("messages between %s and %s of stream %s were deleted before they were read; raise the stream's limits",
		e.gap.From, e.gap.To, e.stream)
}

func (e *lossError) Unwrap() error { return &e.gap }

// CountLost returns the number of lost messages, or 0 if that is unknown.
func (e *lossError) CountLost() int { return e.count }

// recordLoss starts the pending loss at from, or extends it, so that it ends at to.
func (s *Stream) recordLoss(from, to uint64, known int) {
	if s.loss == nil {
		s.loss = &lossError{stream: s.spec.Stream, gap: eventlog.GapError{From: events.Position{Rev: int64(from)}}}
	}
	s.loss.gap.To = events.Position{Rev: int64(to)}
	s.loss.known += known
}

// takeLoss returns the pending loss, which must exist, and clears it.
func (s *Stream) takeLoss() error {
	loss := s.loss
	s.loss, s.lostAt = nil, time.Now()
	if !s.isFiltered() {
		loss.count = loss.known
	}
	return loss
}

// isFiltered reports whether the reader selects subjects or reads a mirror, so that a skipped sequence proves no loss.
func (s *Stream) isFiltered() bool { return len(s.subjects) > 0 || s.isMirror }

// accountThrough records that no message up to seq is left to read. It does nothing if seq is before the checkpoint.
func (s *Stream) accountThrough(seq uint64) {
	c := &s.checkpoint
	if seq < c.Through {
		return
	}
	if c.Expected > 0 {
		s.recordLoss(s.expectedFrom, c.Through, c.Expected)
	}
	holes := min(seq-c.Through, c.Holes) // only their number is known, so the first skipped sequences are taken for them
	if lost := seq - c.Through - holes; lost > 0 && !s.isFiltered() {
		s.recordLoss(c.Through+1, seq, int(lost))
	}
	c.Through, c.Expected, c.Holes = seq, 0, c.Holes-holes
}

// expectMessage records that m is the next message to read.
func (s *Stream) expectMessage(m *message) {
	if c := &s.checkpoint; m.Seq > c.Through {
		s.accountThrough(m.Seq - 1)
		c.Through, c.Expected, c.Time, s.expectedFrom = m.Seq, 1, m.Time, m.Seq
	}
	s.recordNewest(m.Seq, m.Time)
}

// advanceTo moves the position to m, and records the loss of messages that should have come before m.
func (s *Stream) advanceTo(m *message) {
	s.expectMessage(m)
	if c := &s.checkpoint; m.Seq > c.Consumed {
		c.Expected, c.Read = max(c.Expected-1, 0), append(c.Read, m.Seq)
	}
	s.accountThrough(m.Seq)
	s.last = m.Seq
}

// accountForStart records a loss if the start of the stream has passed the checkpoint. No delivery may be on its way.
func (s *Stream) accountForStart(info *jetstream.StreamInfo) {
	from, first := s.checkpoint.Through+1, info.State.FirstSeq
	if first < from {
		return
	}
	isPossible := first > from && s.mayDeleteUnread(info)
	s.accountThrough(first - 1)
	if isPossible {
		s.recordLoss(from, first-1, 0)
	}
}

// mayDeleteUnread reports whether the stream may have deleted unread messages after the checkpoint. A stream that
// retains messages for its consumers deletes those of other subjects all the time, but the reader's only at a limit.
// The start of an empty mirror also moves over the holes before its first message, which looks the same as a deletion.
func (s *Stream) mayDeleteUnread(info *jetstream.StreamInfo) bool {
	limits, state := info.Config, info.State
	mayHaveExpired := limits.MaxAge > 0 && time.Since(s.checkpoint.Time) >= limits.MaxAge
	if limits.Retention == jetstream.LimitsPolicy || s.lostConsumer || mayHaveExpired {
		return true
	}
	return limits.Discard == jetstream.DiscardOld && (limits.MaxMsgs > 0 && int64(state.LastSeq-s.checkpoint.Through) > limits.MaxMsgs ||
		limits.MaxBytes > 0 && int64(state.Bytes) > limits.MaxBytes/2)
}
