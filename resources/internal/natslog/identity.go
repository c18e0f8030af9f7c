package natslog

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/eventlog"
)

// checkIdentity returns eventlog.ErrAnother if the stream was recreated, or has lost its last messages.
func (s *Stream) checkIdentity(ctx context.Context, nc *nats.Conn, info *jetstream.StreamInfo) error {
	recreated, err := s.isRecreated(ctx, info)
	if recreated {
		err = fmt.Errorf("stream %s was recreated, and the old stream's messages after %d are lost: %w", s.spec.Stream, s.last, eventlog.ErrAnother)
	} else if err == nil {
		err = s.checkRewind(ctx, nc, info)
	}
	if errors.Is(err, eventlog.ErrAnother) {
		s.mu.Lock()
		defer s.mu.Unlock()
		clear(s.unacked) // an ack would be taken for another message
	}
	return err
}

// checkRewind returns a *RewindError if the stream has lost messages at its end. Their sequences then go to
// new messages, which are later than all that the reader has seen. It searches for the first of those, and needs one
// request at most if the last message that was seen is still there. For a mirror, see awaitRefetch.
func (s *Stream) checkRewind(ctx context.Context, nc *nats.Conn, info *jetstream.StreamInfo) error {
	ctx, cancel := withRequestTimeout(ctx)
	defer cancel()
	seen, state := s.checkpoint, info.State
	kept, hasNews := min(seen.LastSeq, state.LastSeq), !seen.SeenAt.IsZero() && state.LastTime.After(seen.SeenAt)
	for low, high, at := max(state.FirstSeq, 1), kept, kept; hasNews && low <= high; at = low + (high-low)/2 {
		switch m, err := s.getMessage(ctx, nc, getRequest{Seq: at, Next: ">"}); {
		case err != nil:
			return err
		case m == nil || m.Seq > high:
			high = at - 1
		case m.Time.After(seen.SeenAt):
			high, kept = at-1, m.Seq-1
		default:
			low = m.Seq + 1
		}
	}
	switch {
	case kept == seen.LastSeq && s.refetchFrom > 0:
		return s.checkRefetched(ctx, nc)
	case kept == seen.LastSeq:
		return nil
	case kept == state.LastSeq && info.Config.Mirror != nil:
		return s.awaitRefetch(kept)
	}
	return &RewindError{Stream: s.spec.Stream, Kept: kept, Seen: seen.LastSeq}
}

// isRecreated reports whether info describes another stream than the checkpoint does. A new time of creation doesn't
// prove that, because restarts of some servers change it (nats-io/nats-server#8470). The times of messages stay.
func (s *Stream) isRecreated(ctx context.Context, info *jetstream.StreamInfo) (bool, error) {
	switch seen, state := s.checkpoint, info.State; {
	case seen.IsZero():
		return state.LastSeq < s.last, nil
	case seen.Created.Equal(info.Created):
		return false, nil
	case state.Msgs > 0 && state.FirstSeq <= seen.LastSeq:
		return state.FirstTime.After(seen.LastTime), nil
	case state.LastSeq < seen.LastSeq:
		return info.Config.Mirror == nil, nil // the messages that a mirror fetches will tell
	}
	// No message is left to compare, so none can be repeated either. A stream's consumers are deleted with it.
	_, _, err := s.lookupConsumer(ctx)
	if errors.Is(err, jetstream.ErrConsumerNotFound) {
		return true, nil
	}
	return false, err
}

// adoptStream fits the checkpoint to the stream and the consumer of a new session. The consumer is at delivered.
func (s *Stream) adoptStream(info *jetstream.StreamInfo, delivered uint64) {
	c, subjects := &s.checkpoint, hash(strings.Join(s.subjects, " "))
	s.isMirror = info.Config.Mirror != nil
	switch {
	case c.IsZero() && s.last == 0:
		c.Through, c.Time = max(info.State.FirstSeq, 1)-1, info.State.FirstTime
		c.Holes = uint64(info.State.NumDeleted)
	case c.IsZero() && s.isFiltered():
		c.Through = max(c.Through, delivered) // the consumer has already filtered the messages up to there
	case c.Subjects != subjects && c.Expected > 0:
		c.Through, c.Expected = max(c.Consumed, s.last), 0
	}
	if s.isFiltered() {
		c.Holes = 0
	}
	c.Created, c.Subjects = info.Created, subjects
	c.Through = min(c.Through, info.State.LastSeq) // the consumer may have outlasted the last messages
}

// recordNewest records that the stream has reached a sequence and a time.
func (s *Stream) recordNewest(seq uint64, at time.Time) {
	c := &s.checkpoint
	c.LastSeq, c.LastTime, c.SeenAt = max(c.LastSeq, seq), times.Later(c.LastTime, at), times.Later(c.SeenAt, at)
	s.seenEnd.Store(c.LastSeq)
}
