// Package natslog reads a stream of NATS JetStream as the log of one resource's events.
//
//	publisher ──▶ stream ──▶ durable consumer ──pull──▶ Stream.Next ──▶ who delivers them
//	                │              ▲                                        │
//	                │              └── ack, once the outcome is on record ──┘ Stream.Settled
//	                └── by sequence: what was delivered before, and to nobody we know of
//
// # What it promises
//
//   - After a position come the events of the subjects, each once, in the order of the stream. The position is the
//     reader's, who keeps it elsewhere. What the consumer delivered to an earlier holder is read from the stream by
//     sequence, without waiting until its ack is late.
//   - An event is acknowledged when Settled names it, and not before. Until then the consumer is told that it is in
//     progress. If an ack is lost, the event comes again, is recognized as settled, and is acknowledged again. So a
//     stream that keeps messages for its consumers keeps what is not settled.
//   - What was deleted from the stream before it was read is told as a gap. A stream that was made anew counts as
//     another log.
//   - A consumer that was deleted is made again, after the position. One that others have made stays as it is.
//   - A right that the user lacks is told at once.
//   - Reads are answered by the stream's leader: a replica that is behind would take for gone what it has not seen yet.
package natslog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/natsconn"
)

const (
	// requestTimeout is how long the server may take for one answer, a connection included.
	requestTimeout = 5 * time.Second
	// ackWait is how long the server waits for an ack, or a sign of progress, before it delivers again.
	ackWait = 2 * time.Minute
	// One pull asks for this long, and is given up when nothing at all is heard for twice this heartbeat.
	pullTimeout, heartbeat = 2 * time.Minute, 30 * time.Second
)

// Options say how a stream is read.
type Options struct {
	Conns    *natsconn.Conns // required
	Consumer string          // the durable consumer, if the spec doesn't name it; required
	// Room is how many events the reader may have that are not settled. The reader bounds them itself, well below.
	Room    int
	AckWait time.Duration // default: 2 minutes
	// Newest tells whether all nodes know an event by the same ID as this one (events.Form); nil: they do.
	Newest func() bool
}

// Stream is a stream as the log of one resource. Of Origin, Seek and Next one may be called at a time, and the others
// at any time before Close.
type Stream struct {
	spec          *Spec
	consumer      string
	maxAckPending int
	ackWait       time.Duration
	newest        func() bool
	conn          *natsconn.Conn

	last       uint64 // read up to here
	catchUpTo  uint64 // up to here it is read by sequence
	created    time.Time
	session    *session          // nil: there is none
	received   []jetstream.Msg   // and is not looked at yet
	ready      []events.Event    // and is not given yet
	gap        *events.GapError  // not told yet
	progressAt time.Time         // when the consumer was told what is in progress
	mu         sync.Mutex        // guards what follows
	unacked    map[uint64]string // by sequence: where to send the ack
	nc         *nats.Conn        // the connection of the session, or of the last

	// What the consumer allows.
	subjects        []string
	consumerAckWait time.Duration // for an ack
	pullBatch       int
	pullExpiry      time.Duration

	stopWatching  func()                  // ends listening to what the server refuses
	ackRetries    int                     // to acknowledge what it had refused
	cancelStep    context.CancelCauseFunc // ends the step of Next that is under way; guarded by mu, as these
	permissionErr error                   // the right that was found missing in it
	deniedAck     string                  // where an ack was to go that was refused
}

// Open returns the stream of a spec that has passed Check. It connects in the background.
func Open(spec *Spec, o Options) *Stream {
	s := &Stream{
		spec: spec, consumer: o.Consumer, maxAckPending: o.Room, ackWait: o.AckWait, newest: o.Newest, conn: o.Conns.Open(spec.Target), unacked: map[uint64]string{},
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

// Origin returns the position after all that is in the stream now.
func (s *Stream) Origin(ctx context.Context) (events.Position, error) {
	_, stream, err := s.lookupStream(ctx)
	if err != nil {
		return events.Position{}, err
	}
	info := stream.CachedInfo()
	if info.Config.Retention == jetstream.WorkQueuePolicy {
		return events.Position{}, fmt.Errorf(`begin to read stream %s: it is a work queue, which has nothing but what is to be done; set start to "oldest"`, s.spec.Stream)
	}
	return events.Position{Rev: int64(info.State.LastSeq)}, nil
}

// Seek has the stream read on after a position; the zero Position is before all that is there.
func (s *Stream) Seek(after events.Position) {
	s.closeSession()
	s.last, s.ready, s.gap = uint64(after.Rev), nil, nil
}

// Next returns the next events in the order of the stream, at least one and at most so many, and blocks until there is
// one. It may give events again that were not settled. An error that is events.ErrGap or events.ErrAnother is told
// once; after any other it may be called again, and begins with connecting.
func (s *Stream) Next(ctx context.Context, limit int) ([]events.Event, error) {
	for {
		if gap := s.gap; gap != nil {
			s.gap = nil
			return nil, gap
		}
		if n := min(limit, len(s.ready)); n > 0 {
			batch := s.ready[:n:n]
			s.ready = s.ready[n:]
			return batch, nil
		}
		if err := s.stepOrRefusal(ctx, limit); err != nil {
			if ctx.Err() != nil {
				return nil, context.Cause(ctx)
			}
			s.closeSession()
			return nil, err
		}
	}
}

// step takes one step towards having something to give.
func (s *Stream) step(ctx context.Context, limit int) error {
	if time.Since(s.progressAt) > s.consumerAckWait/3 {
		s.reportProgress()
	}
	switch {
	case s.session == nil:
		return s.openSession(ctx)
	case s.last < s.catchUpTo:
		return s.catchUp(ctx, limit)
	case len(s.received) > 0:
		return s.processReceived()
	}
	return s.receive(ctx, limit)
}

// catchUp reads by sequence what was delivered to somebody else.
func (s *Stream) catchUp(ctx context.Context, limit int) error {
	ctx, cancel := withRequestTimeout(ctx)
	defer cancel()
	for range limit {
		m, err := s.nextMessage(ctx, s.session.nc, s.last+1)
		if err != nil {
			return err
		}
		if m == nil || m.Seq > s.catchUpTo {
			s.last = s.catchUpTo
			return nil
		}
		s.advanceTo(m.Seq)
		s.ready = append(s.ready, s.toEvent(m))
		if s.last >= s.catchUpTo {
			return nil
		}
	}
	return nil
}

// processReceived looks at what the consumer has delivered. Its deliveries are numbered: where one is missing, somebody else was
// given it.
func (s *Stream) processReceived() error {
	for len(s.received) > 0 {
		m := s.received[0]
		meta, err := m.Metadata()
		if err != nil {
			return fmt.Errorf("read from stream %s: %w", s.spec.Stream, err)
		}
		seq := meta.Sequence.Stream
		if missing := meta.Sequence.Consumer != s.session.delivered+1; missing && seq > s.last+1 {
			s.session.delivered = meta.Sequence.Consumer - 1
			s.catchUpTo = seq - 1
			return nil
		}
		s.received, s.session.delivered = s.received[1:], meta.Sequence.Consumer
		s.mu.Lock()
		s.unacked[seq] = m.Reply()
		s.mu.Unlock()
		if seq > s.last {
			s.advanceTo(seq)
		}
		s.ready = append(s.ready, s.toEvent(&message{Subject: m.Subject(), Seq: seq, header: m.Headers(), Data: m.Data(), Time: meta.Timestamp}))
	}
	return nil
}

// advanceTo moves on to a message, and notes a gap before it. With subjects there is no telling: missing numbers may belong
// to other subjects.
func (s *Stream) advanceTo(seq uint64) {
	if s.last > 0 && seq > s.last+1 && len(s.subjects) == 0 {
		s.recordGap(s.last+1, seq-1)
	}
	s.last = seq
}

func (s *Stream) recordGap(from, to uint64) {
	if s.gap == nil {
		s.gap = &events.GapError{From: events.Position{Rev: int64(from)}}
	}
	s.gap.To = events.Position{Rev: int64(to)}
}

// Close gives the connection up, after what was acknowledged has been sent.
func (s *Stream) Close() {
	s.closeSession()
	s.stopWatching()
	if s.nc != nil {
		_ = s.nc.FlushTimeout(time.Second) // what is lost of it comes again, to the next who reads, and is acknowledged then
	}
	s.conn.Close()
}

// withRequestTimeout bounds what one answer may take.
func withRequestTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return resources.WithTimeout(ctx, requestTimeout, fmt.Errorf("no answer within %s", requestTimeout))
}

// A server gives no answer to a forbidden request. It only tells the connection that a right is missing. So a stream
// listens for that, and gives up waiting.

// watchRefusals ends the present step of Next when the server denies a right that it needs.
func (s *Stream) watchRefusals() (stop func()) {
	return s.conn.OnRefused(func(subject string, err error) {
		if !s.dependsOn(subject) {
			return
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.permissionErr = fmt.Errorf("read stream %s: the user lacks a right that it needs: %w", s.spec.Stream, err)
		if strings.HasPrefix(subject, ackPrefix) {
			s.deniedAck = subject
		}
		if s.cancelStep != nil {
			s.cancelStep(s.permissionErr)
		}
	})
}

const ackPrefix = "$JS.ACK."

// dependsOn tells whether this stream depends on a subject: its own, those of its consumer, and the inbox for answers.
// Other streams are read over the same connection.
func (s *Stream) dependsOn(subject string) bool {
	parts := strings.Split(subject, ".")
	has := func(part string) bool { return slices.Contains(parts, part) }
	ofConsumer := has("CONSUMER") || strings.HasPrefix(subject, ackPrefix)
	return strings.HasPrefix(subject, "_INBOX.") || has(s.spec.Stream) && (!ofConsumer || has(s.consumer))
}

// stepOrRefusal takes one step with more, and says which right was missing if that is why it failed.
func (s *Stream) stepOrRefusal(ctx context.Context, limit int) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	s.mu.Lock()
	s.cancelStep = cancel
	s.mu.Unlock()
	err := s.step(ctx, limit)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.permissionErr != nil {
		err = s.permissionErr
	}
	s.cancelStep, s.permissionErr = nil, nil
	return err
}

// retryDeniedAck repeats an ack that the server has denied, and returns an error as long as that is denied: without acks, the
// same events would come again and again.
func (s *Stream) retryDeniedAck(ctx context.Context, nc *nats.Conn) error {
	s.mu.Lock()
	denied := s.deniedAck
	s.mu.Unlock()
	if denied == "" {
		return nil
	}
	// The last part only tells people how much is pending. Changing it tells this attempt's refusal from the last
	// one's.
	s.ackRetries++
	subject := denied[:strings.LastIndexByte(denied, '.')+1] + strconv.Itoa(s.ackRetries)
	if err := nc.Publish(subject, ack); err != nil {
		return err
	}
	if err := nc.FlushWithContext(ctx); err != nil {
		return fmt.Errorf("acknowledge to stream %s: %w", s.spec.Stream, preferCause(ctx, err))
	}
	if err := nc.LastError(); errors.Is(err, nats.ErrPermissionViolation) && strings.Contains(err.Error(), subject) {
		return fmt.Errorf("read stream %s: the user lacks a right that it needs: %w", s.spec.Stream, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.deniedAck = ""
	return nil
}
