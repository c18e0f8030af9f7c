package natslog

import (
	"context"
	"errors"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/internal/base/times"
)

// A survey looks at the stream without reading from it. It counts the backlog, finds losses, and moves the checkpoint
// over the messages of other subjects, so that their deletion is not taken for a loss.

const (
	// Surveys are a quarter of the stream's max_age apart, within these bounds. A session's first one follows after
	// minSurveyDelay, which leaves the server time to refuse the pull.
	minSurveyDelay, maxSurveyDelay = 500 * time.Millisecond, 5 * time.Second
	// maxRest is the time until the next survey if a pull waits and receives nothing; see mayRest.
	maxRest = time.Minute
	// lossInterval is how long surveys look for no further loss after one. A stalled reader may lose messages all day.
	lossInterval = 30 * time.Second
)

// survey updates the checkpoint. hasWaited means that a pull has just timed out. survey may close the session.
func (s *Stream) survey(ctx context.Context, hasWaited bool) error {
	began, c := time.Now().UTC(), &s.checkpoint
	info, err := s.inspectStream(ctx, true)
	if info == nil {
		return err
	}
	delay := maxRest
	if age := info.Config.MaxAge; age > 0 {
		delay = min(max(age/4, minSurveyDelay), maxRest)
	}
	c.SurveyAt = time.Now().Add(min(delay, maxSurveyDelay))
	mayRest, isDrained := s.mayRest(info.Config), info.State.LastSeq <= c.Through
	if isDrained && c.Expected == 0 && !mayRest {
		s.pending, c.Time = 0, began
		return nil
	}
	_, consumer, err := s.lookupConsumer(ctx)
	if errors.Is(err, jetstream.ErrConsumerNotFound) {
		s.closeSession()
		return nil
	} else if err != nil {
		return err
	}
	if err := errors.Join(s.drainPull(), s.processReceived()); err != nil {
		return err
	}
	s.pending = consumer.NumPending
	if isFull(consumer) && s.pending > 0 {
		c.FullAt = consumer.Config.MaxAckPending
	}
	isPulling := hasWaited || s.session.isPulling()
	switch {
	case len(s.received) > 0 || isPulling && consumer.Delivered.Consumer > s.session.delivered:
		return nil // deliveries are on their way
	case isPulling && !consumer.Paused && !isFull(consumer): // the pull would have received a message before its deletion
		if (s.isFiltered() || isDrained) && s.pending == 0 && c.Expected == 0 {
			c.Through, c.Time = max(c.Through, info.State.LastSeq), began
			if mayRest {
				s.session.restUntil = time.Now().Add(delay)
			}
			return nil
		}
	case time.Since(s.lostAt) < lossInterval:
		return nil
	default:
		s.accountForStart(info)
	}
	return s.lookAhead(ctx, info.State.LastSeq, began)
}

// mayRest reports whether surveys may become rare, because a pull waits for the next message. Under a limit of size,
// other subjects may move the start of the stream past a filtered reader's checkpoint at any time.
func (s *Stream) mayRest(limits jetstream.StreamConfig) bool {
	return s.session.isPulling() && (!s.isFiltered() || limits.MaxMsgs <= 0 && limits.MaxBytes <= 0)
}

// nextSurveyAt returns when the reader interrupts a pull for a survey.
func (s *Stream) nextSurveyAt() time.Time {
	return times.Later(s.checkpoint.SurveyAt, s.session.restUntil)
}

// isFull reports whether max_ack_pending keeps a consumer from delivering new messages, even to a waiting pull.
func isFull(c *jetstream.ConsumerInfo) bool {
	return c.Config.MaxAckPending > 0 && c.NumAckPending >= c.Config.MaxAckPending
}

// lookAhead moves the checkpoint to the next unread message or, if there is none, to end, which was the stream's last
// sequence at the given time. Limits and purges delete a subject's oldest message first, so a loss includes that one.
func (s *Stream) lookAhead(ctx context.Context, end uint64, at time.Time) error {
	ctx, cancel := withRequestTimeout(ctx)
	defer cancel()
	switch m, err := s.nextMessage(ctx, s.session.nc, max(s.last, s.checkpoint.Consumed)+1); {
	case err != nil:
		return err
	case m != nil:
		s.expectMessage(m)
	default:
		s.accountThrough(end)
		s.checkpoint.Time = at
	}
	return nil
}

// checkStart looks for a loss before a reader with subjects reads on, because the messages that follow won't show it.
// It may close the session.
func (s *Stream) checkStart(ctx context.Context) error {
	if !s.isFiltered() {
		return nil
	}
	info, err := s.inspectStream(ctx, false)
	if info != nil {
		s.accountForStart(info)
	}
	return err
}

// inspectStream returns the stream's info. If the stream may be another one, it closes the session and returns nil.
// checksEnd is for a stream whose server has restarted, while the reader was connected to another one.
func (s *Stream) inspectStream(ctx context.Context, checksEnd bool) (*jetstream.StreamInfo, error) {
	if s.session.nc.IsClosed() {
		s.closeSession()
		return nil, nil
	}
	nc, stream, err := s.lookupStream(ctx)
	if err != nil {
		return nil, err
	}
	info := stream.CachedInfo()
	if nc != s.session.nc || !info.Created.Equal(s.checkpoint.Created) {
		s.closeSession()
		return nil, nil
	}
	if checksEnd {
		if err := s.checkIdentity(ctx, nc, info); err != nil {
			return nil, err
		}
	}
	s.recordState(info)
	return info, nil
}

// recordState copies the stream's end and retention to the checkpoint, and derives when a stored one is stale.
func (s *Stream) recordState(info *jetstream.StreamInfo) {
	c, limits, state := &s.checkpoint, info.Config, info.State
	s.recordNewest(state.LastSeq, state.LastTime)
	c.SeenAt = times.Later(c.SeenAt, info.TimeStamp) // NATS 2.9 sends none
	c.KeepsAcked = limits.Retention == jetstream.LimitsPolicy
	switch {
	case !s.isFiltered():
		return
	case limits.Retention == jetstream.LimitsPolicy:
		c.StaleBelow = (state.FirstSeq + state.LastSeq) / 2
	case limits.MaxMsgs > 0:
		c.StaleBelow = state.LastSeq - min(state.LastSeq, uint64(limits.MaxMsgs/2))
	}
	if limits.MaxAge > 0 {
		c.StaleBefore = time.Now().Add(-limits.MaxAge / 4)
	}
}

// countBacklog returns the number of messages that were not returned yet. With subjects, it omits those of a replay.
func (s *Stream) countBacklog() int {
	n := int(s.pending) + len(s.received) + len(s.ready)
	switch {
	case s.last >= s.catchUpTo:
		return n
	case s.isFiltered():
		return n + s.checkpoint.Expected
	}
	return n + int(s.catchUpTo-s.last)
}
