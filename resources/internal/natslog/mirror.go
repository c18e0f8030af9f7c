package natslog

import (
	"context"
	"fmt"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// A mirror that has lost its last messages fetches them again from its origin, with their sequences and times. The reader
// waits for that, and then checks that they are the messages that it has seen.

// newBehindError returns the error for a mirror that ends at end, although it has had the message seen.
func (s *Stream) newBehindError(end, seen uint64) error {
	return fmt.Errorf("waiting for the mirror %s to fetch its messages %d to %d again, which it has lost, as in a power cut; "+
		"if this lasts, check its link to its origin (nats stream info)", s.spec.Stream, end+1, seen)
}

// awaitRefetch returns the error for a mirror that has fallen back to the sequence end.
//
// The origin may have lost the same messages, and given their sequences to new ones while the mirror was cut off from it.
// So from now on, checkRewind takes every message for new that is later than the last one seen.
func (s *Stream) awaitRefetch(end uint64) error {
	c := &s.checkpoint
	if !c.LastTime.IsZero() {
		c.SeenAt = c.LastTime
	}
	if s.refetchFrom == 0 || end < s.refetchFrom {
		s.refetchFrom = end + 1
	}
	return s.newBehindError(end, c.LastSeq)
}

// checkRefetched examines a mirror that has caught up. It returns a *RewindError if the last message that was seen has
// been replaced with an older one. It records a possible loss if the first unread message has not come back, because the
// limits of the origin delete the oldest first.
func (s *Stream) checkRefetched(ctx context.Context, nc *nats.Conn) error {
	c := &s.checkpoint
	last, err := s.getMessage(ctx, nc, getRequest{Seq: c.LastSeq})
	if err != nil {
		return err
	}
	if last != nil && last.Time.Before(c.LastTime) {
		return &RewindError{Stream: s.spec.Stream, Kept: s.refetchFrom - 1, Seen: c.LastSeq}
	}
	if from := max(s.refetchFrom, c.Through+1); from <= c.LastSeq {
		switch m, err := s.getMessage(ctx, nc, getRequest{Seq: from, Next: ">"}); {
		case err != nil:
			return err
		case m == nil:
			s.recordLoss(from, c.LastSeq, 0)
		case m.Seq > from:
			s.recordLoss(from, m.Seq-1, 0)
		}
	}
	s.refetchFrom = 0
	return nil
}

// getRefetched returns the message at seq, which the stream has just been found to lack, or nil if it is gone. It returns
// an error while a mirror has yet to fetch the message again. It may be called at any time.
func (s *Stream) getRefetched(ctx context.Context, nc *nats.Conn, seq uint64) (*message, error) {
	seen := s.seenEnd.Load()
	if seq > seen {
		return nil, nil
	}
	var stream jetstream.Stream
	js, err := s.spec.jetStream(nc)
	if err == nil {
		stream, err = js.Stream(ctx, s.spec.Stream)
	}
	if err != nil {
		return nil, fmt.Errorf("inspect stream %s: %w", s.spec.Stream, err)
	}
	switch info := stream.CachedInfo(); {
	case info.Config.Mirror == nil:
		return nil, nil
	case info.State.LastSeq < seq:
		return nil, s.newBehindError(info.State.LastSeq, seen)
	}
	return s.getMessage(ctx, nc, getRequest{Seq: seq}) // it may have arrived meanwhile
}
