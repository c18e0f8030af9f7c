// Package natslog reads a NATS JetStream stream as the event log of one resource, for the built-in kinds.
//
//	publisher ──▶ stream ──▶ durable consumer ──pull──▶ Stream.Next ──▶ caller delivers them
//	                │              ▲                                        │
//	                │              └── ack, once the outcome is stored ─────┘ Stream.Settled
//	                └── by sequence: messages delivered earlier to another reader
//
// # Guarantees
//
//   - The events of the selected subjects follow a position once each, in stream order. The caller stores the position.
//     Messages that the consumer delivered to an earlier holder are read from the stream by sequence, without waiting
//     for their ack timeout.
//   - An event is acknowledged only when it is passed to Settled, and is marked as in progress until then. If an ack is
//     lost, the event is redelivered, recognized as settled, and acknowledged again. So a stream that retains messages
//     for its consumers retains all unsettled events.
//   - Messages deleted before they were read are reported as a gap, and only once if the caller stores the
//     checkpoint. With subjects or in a mirror, so is the deletion of messages that the reader had no chance to see.
//   - A recreated stream counts as a different log. So does one that has lost its last messages, from there on.
//     A mirror can fetch those again, so the reader returns an error until it knows what the mirror has got.
//   - A deleted consumer is recreated at the position. A consumer that drm did not create is never modified.
//   - A missing permission is reported immediately.
//   - Reads go to the stream's leader, because a lagging replica would report messages that it has not seen yet as
//     deleted.
package natslog

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/natsconn"
)

const (
	// requestTimeout limits one request to the server, including the wait for a connection.
	requestTimeout = 5 * time.Second
	// ackWait is how long the server waits for an ack or a progress report before it redelivers.
	ackWait = 2 * time.Minute
	// A pull lasts for pullTimeout, and fails if nothing arrives for two heartbeats.
	pullTimeout, heartbeat = 2 * time.Minute, 30 * time.Second
)

// Options configures how a stream is read.
type Options struct {
	Conns    *natsconn.Conns // required
	Consumer string          // name of the durable consumer if the spec has none; required
	// Room is the consumer's limit of unsettled events. The caller enforces its own, much lower limit.
	Room    int
	AckWait time.Duration // default: 2 minutes
}

// Stream reads a stream as the event log of one resource. Get and Settled may be called at any time before Close. The
// other methods must not be called concurrently.
type Stream struct {
	spec          *Spec
	consumer      string
	maxAckPending int
	ackWait       time.Duration
	conn          *natsconn.Conn

	last       uint64            // sequence of the last message read
	catchUpTo  uint64            // messages up to this sequence are read directly, not from the consumer
	session    *session          // nil while disconnected
	received   []jetstream.Msg   // delivered by the consumer, not yet processed
	ready      []events.Event    // not yet returned by Next
	deselected []string          // refs that Poll has not yet returned in a checkpoint
	loss       *lossError        // not yet returned by Next
	progressAt time.Time         // when unsettled messages were last marked as in progress
	mu         sync.Mutex        // guards unacked, nc, cancelStep, permissionErr and deniedAck
	unacked    map[string]string // reply subject by ref, because a sequence may be that of an earlier stream
	nc         *nats.Conn        // connection of the current or last session

	checkpoint   Checkpoint
	owner        string    // see Resume
	pending      uint64    // messages that the consumer has yet to deliver
	lostAt       time.Time // when a loss was last returned
	expectedFrom uint64    // the lowest sequence that an expected message may have
	isMirror     bool      // the stream has the sequences of another, with holes for what that lacks or a filter omits
	lostConsumer bool      // the consumer had to be created again for the session that is opening

	refetchFrom uint64        // the first sequence that a mirror has lost and is fetching again, or 0
	seenEnd     atomic.Uint64 // checkpoint.LastSeq, for Get

	// Settings of the consumer; see adoptLimits.
	subjects        []string
	consumerAckWait time.Duration
	pullBatch       int
	pullExpiry      time.Duration

	stopWatching  func()                  // ends watchRefusals
	ackRetries    int                     // attempts to resend deniedAck
	cancelStep    context.CancelCauseFunc // cancels the current step of Next
	permissionErr error                   // the permission violation during that step
	deniedAck     string                  // subject of an ack that the server denied
}

// Open returns a Stream for a spec that has passed Check. It connects in the background.
func Open(spec *Spec, o Options) *Stream {
	s := &Stream{
		spec: spec, consumer: o.Consumer, maxAckPending: o.Room, ackWait: o.AckWait,
		conn: o.Conns.Open(spec.Target), unacked: map[string]string{},
	}
	if spec.Consumer != "" {
		s.consumer = spec.Consumer
	}
	if spec.MaxAckPending > 0 {
		s.maxAckPending = spec.MaxAckPending
	}
	if s.ackWait == 0 {
		s.ackWait = ackWait
	}
	s.consumerAckWait, s.subjects = s.ackWait, spec.Subjects
	s.stopWatching = s.watchRefusals()
	return s
}

// Origin returns the position after the last message that is in the stream now.
func (s *Stream) Origin(ctx context.Context) (events.Position, error) {
	_, stream, err := s.lookupStream(ctx)
	if err != nil {
		return events.Position{}, err
	}
	info := stream.CachedInfo()
	if info.Config.Retention == jetstream.WorkQueuePolicy {
		return events.Position{}, fmt.Errorf(`start reading stream %s: it is a work queue, which contains only unprocessed messages; set start to "oldest"`, s.spec.Stream)
	}
	if info.State.LastSeq == 0 {
		return events.Position{}, nil
	}
	return events.Position{Rev: int64(info.State.LastSeq), Name: AfterAllNames}, nil
}

// Seek makes Next continue after the given position. The zero Position precedes all messages.
func (s *Stream) Seek(after events.Position) {
	s.Resume(after, Checkpoint{}, s.owner)
}

// Resume is like Seek, for a caller that has a checkpoint from Poll. owner identifies the caller for ReleaseConsumer.
func (s *Stream) Resume(after events.Position, from Checkpoint, owner string) {
	s.closeSession()
	s.last, s.ready, s.loss, s.owner = uint64(after.Rev), nil, nil, owner
	s.checkpoint = from.ForgetRead()
	s.checkpoint.Consume(s.last)
	s.expectedFrom, s.refetchFrom = s.checkpoint.Consumed+1, 0
	s.seenEnd.Store(from.LastSeq)
}

// Next blocks until events are available, and returns between one and limit of them in stream order. It may return
// unsettled events again. An error that matches eventlog.ErrGap is returned once, and eventlog.ErrAnother calls for
// Seek. After any other error Next may be called again, and starts by reconnecting.
func (s *Stream) Next(ctx context.Context, limit int) ([]events.Event, error) {
	for {
		if batch, _, err := s.Poll(ctx, limit, events.Position{Rev: int64(s.last)}); len(batch) > 0 || err != nil {
			return batch, err
		}
	}
}

// Poll is like Next, but also returns, without events, after each survey of the stream. With a limit of 0, it only
// surveys. consumed is the caller's position. The checkpoint is valid if the error is nil or matches eventlog.ErrGap.
func (s *Stream) Poll(ctx context.Context, limit int, consumed events.Position) ([]events.Event, Checkpoint, error) {
	s.checkpoint.Consume(uint64(consumed.Rev))
	s.checkpoint.FullAt, s.checkpoint.Deselected = 0, nil
	batch, err := s.awaitEvents(ctx, limit)
	s.checkpoint.Backlog = s.countBacklog()
	if err == nil {
		s.checkpoint.Deselected, s.deselected = s.deselected, nil
	}
	return batch, s.checkpoint, err
}

// awaitEvents takes steps until there is a loss, an event or an error, or a survey is complete.
func (s *Stream) awaitEvents(ctx context.Context, limit int) ([]events.Event, error) {
	for hasSurveyed := false; ; {
		if s.loss != nil {
			return nil, s.takeLoss()
		}
		if n := min(limit, len(s.ready)); n > 0 || hasSurveyed || len(s.deselected) > 0 {
			batch := slices.Clone(s.ready[:n])
			clear(s.ready[:n]) // the array must not keep the data alive
			s.ready = s.ready[n:]
			return batch, nil
		}
		err := s.runUntilRefused(ctx, func(ctx context.Context) (err error) {
			hasSurveyed, err = s.step(ctx, limit)
			return err
		})
		if err != nil {
			if ctx.Err() != nil {
				return nil, context.Cause(ctx)
			}
			s.closeSession()
			return nil, err
		}
	}
}

// step does the next piece of work towards filling s.ready: opening a session, surveying, catching up, processing
// received messages or pulling.
func (s *Stream) step(ctx context.Context, limit int) (hasSurveyed bool, err error) {
	if time.Since(s.progressAt) > s.consumerAckWait/3 {
		s.progressAt = time.Now()
		s.answerUnsettled(inProgress) // between pulls, the consumer redelivers nothing anyway
	}
	switch {
	case s.session == nil:
		return false, s.openSession(ctx)
	case limit == 0 || s.session.batch != nil && !time.Now().Before(s.nextSurveyAt()):
		err := s.survey(ctx, false)
		return s.session != nil, err
	case s.last < s.catchUpTo && s.last >= s.checkpoint.LastSeq:
		return s.awaitStreamEnd(ctx)
	case s.last < s.catchUpTo:
		return false, s.catchUp(ctx, limit)
	case len(s.received) > 0:
		return false, s.processReceived()
	case s.session.batch == nil:
		return false, s.startPull(ctx, limit)
	}
	return false, s.receive(ctx)
}

// catchUp reads up to limit messages by sequence that the consumer delivered to another reader.
func (s *Stream) catchUp(ctx context.Context, limit int) error {
	if err := s.checkStart(ctx); err != nil || s.session == nil {
		return err
	}
	ctx, cancel := withRequestTimeout(ctx)
	defer cancel()
	end := min(s.catchUpTo, s.checkpoint.LastSeq)
	for range limit {
		m, err := s.nextMessage(ctx, s.session.nc, s.last+1)
		if err != nil {
			return err
		}
		if m == nil || m.Seq > s.catchUpTo {
			s.last = max(s.last, end)
			s.accountThrough(s.last)
			return nil
		}
		s.advanceTo(m)
		s.ready = append(s.ready, s.toEvent(m))
		if s.last >= s.catchUpTo {
			return nil
		}
	}
	return nil
}

// awaitStreamEnd looks for messages after the last known one, and waits a moment if there are none. A consumer that has
// outlasted the end of its stream doesn't deliver the messages that get those sequences.
func (s *Stream) awaitStreamEnd(ctx context.Context) (hasSurveyed bool, err error) {
	if info, err := s.inspectStream(ctx, true); info == nil || s.last < s.checkpoint.LastSeq {
		return false, err
	}
	return true, times.Sleep(ctx, minSurveyDelay)
}

// processReceived converts received messages to events. A skipped consumer sequence means that another reader got a
// delivery; processReceived then stops and schedules a catch-up.
func (s *Stream) processReceived() error {
	for len(s.received) > 0 && s.last >= s.catchUpTo {
		m := s.received[0]
		meta, err := m.Metadata()
		if err != nil {
			return fmt.Errorf("read from stream %s: %w", s.spec.Stream, err)
		}
		seq := meta.Sequence.Stream
		if c := &s.checkpoint; seq <= c.LastSeq && meta.Timestamp.After(c.SeenAt) && !c.SeenAt.IsZero() {
			return fmt.Errorf("read from stream %s: sequence %d has a new message", s.spec.Stream, seq) // see checkRewind
		}
		if missing := meta.Sequence.Consumer != s.session.delivered+1; missing && seq > s.last+1 {
			s.session.delivered = meta.Sequence.Consumer - 1
			s.catchUpTo = seq - 1
			return nil
		}
		s.received[0], s.session.restUntil = nil, time.Time{}
		s.received, s.session.delivered = s.received[1:], meta.Sequence.Consumer
		stored := &message{Subject: m.Subject(), Seq: seq, header: m.Headers(), Data: m.Data(), Time: meta.Timestamp}
		e := s.toEvent(stored)
		s.mu.Lock()
		s.unacked[e.Ref()] = m.Reply()
		s.mu.Unlock()
		if seq <= s.last && !includesSubject(s.subjects, m.Subject()) { // first delivered before the subjects were edited
			s.deselected = append(s.deselected, e.Ref())
			continue
		}
		if seq > s.last {
			s.advanceTo(stored)
		}
		s.ready, s.pending = append(s.ready, e), meta.NumPending
	}
	return nil
}

// Close flushes pending acks and releases the connection. It gives the unsettled messages back, because the next reader
// can acknowledge one only after its redelivery.
func (s *Stream) Close() {
	s.closeSession()
	s.answerUnsettled(nak)
	s.stopWatching()
	if s.nc != nil {
		// if acks are lost, the next reader gets the messages again and acknowledges them
		_ = s.nc.FlushTimeout(time.Second)
	}
	s.conn.Close()
}

// withRequestTimeout returns a context that ends after requestTimeout.
func withRequestTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return limit.WithTimeout(ctx, requestTimeout, fmt.Errorf("no response within %s", requestTimeout)).FixDeadline()
}

// The server does not respond to a forbidden request. It only reports a permission violation on the connection. A
// Stream listens for these reports and stops waiting.

// watchRefusals cancels the current step of Next whenever the server denies a permission that s needs.
func (s *Stream) watchRefusals() (stop func()) {
	return s.conn.OnRefused(func(subject string, err error) {
		if !s.dependsOn(subject) {
			return
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.permissionErr = fmt.Errorf("read stream %s: the user lacks a required permission: %w", s.spec.Stream, err)
		if strings.HasPrefix(subject, ackPrefix) {
			s.deniedAck = subject
		}
		if s.cancelStep != nil {
			s.cancelStep(s.permissionErr)
		}
	})
}

const ackPrefix = "$JS.ACK."

// dependsOn reports whether s needs a subject: one of its stream, of its consumer, or the reply inbox. Other streams
// share the connection.
func (s *Stream) dependsOn(subject string) bool {
	parts := strings.Split(subject, ".")
	has := func(part string) bool { return slices.Contains(parts, part) }
	ofConsumer := has("CONSUMER") || strings.HasPrefix(subject, ackPrefix)
	return strings.HasPrefix(subject, "_INBOX.") || has(s.spec.Stream) && (!ofConsumer || has(s.consumer))
}

// runUntilRefused runs step. If a permission was denied meanwhile, it returns that error instead of the step's result.
func (s *Stream) runUntilRefused(ctx context.Context, step func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	s.mu.Lock()
	s.cancelStep = cancel
	s.mu.Unlock()
	err := step(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.permissionErr != nil {
		err = s.permissionErr
	}
	s.cancelStep, s.permissionErr = nil, nil
	return err
}

// retryDeniedAck resends an ack that the server has denied, and returns an error as long as it is still denied. Without
// acks, the same events would be redelivered forever.
func (s *Stream) retryDeniedAck(ctx context.Context, nc *nats.Conn) error {
	s.mu.Lock()
	denied := s.deniedAck
	s.mu.Unlock()
	if denied == "" {
		return nil
	}
	// The last token is only an informational count of pending messages. Changing it distinguishes this attempt's
	// violation from the previous one.
	s.ackRetries++
	subject := denied[:strings.LastIndexByte(denied, '.')+1] + strconv.Itoa(s.ackRetries)
	denials := natsconn.WatchDenials(s.conn, nc, subject)
	defer denials.Stop()
	if err := nc.Publish(subject, ack); err != nil {
		return err
	}
	if err := denials.Flush(ctx); err != nil {
		return fmt.Errorf("acknowledge to stream %s: %w", s.spec.Stream, fence.PreferCause(ctx, err))
	}
	if err := denials.FindViolation(subject); err != nil {
		return fmt.Errorf("read stream %s: the user lacks a required permission: %w", s.spec.Stream, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.deniedAck = ""
	return nil
}
