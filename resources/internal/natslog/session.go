package natslog

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/resources/internal/fence"
)

// Payloads of acknowledgements.
var (
	ack        = []byte("+ACK")
	nak        = []byte("-NAK")
	inProgress = []byte("+WPI")
)

// session is the state of reading over one connection.
type session struct {
	nc         *nats.Conn
	lost       chan nats.Status // receives a value when the connection is closed
	consumer   jetstream.Consumer
	delivered  uint64 // consumer sequence of the last known delivery
	pullEnd    uint64 // consumer sequence of the delivery that completes the pull
	batch      jetstream.MessageBatch
	cancelPull context.CancelFunc // cancels the pull of batch
	restUntil  time.Time          // no survey is needed before, unless a message arrives
}

// isPulling reports whether a pull waits for more messages.
func (s *session) isPulling() bool { return s.batch != nil && s.delivered < s.pullEnd }

// lookupStream waits for the connection and fetches the stream's info.
func (s *Stream) lookupStream(ctx context.Context) (*nats.Conn, jetstream.Stream, error) {
	ctx, cancel := withRequestTimeout(ctx)
	defer cancel()
	nc, err := s.conn.Get(ctx)
	if err != nil {
		return nil, nil, err
	}
	if err := s.retryDeniedAck(ctx, nc); err != nil {
		return nil, nil, err
	}
	js, err := s.spec.jetStream(nc)
	if err != nil {
		return nil, nil, err
	}
	stream, err := js.Stream(ctx, s.spec.Stream)
	switch {
	case errors.Is(err, jetstream.ErrStreamNotFound):
		return nil, nil, fmt.Errorf("read stream %s: no such stream; create it (nats stream add), or fix source.stream", s.spec.Stream)
	case err != nil:
		return nil, nil, fmt.Errorf("inspect stream %s: %w", s.spec.Stream, fence.PreferCause(ctx, err))
	}
	if info := stream.CachedInfo(); info.Config.Replicas > 1 && info.Cluster != nil && info.Cluster.Leader == "" {
		return nil, nil, fmt.Errorf("inspect stream %s: it has no leader", s.spec.Stream) // a lagging replica may have answered
	}
	return nc, stream, nil
}

// openSession starts a session at the current positions of the stream and its consumer. It detects a recreated stream
// and deleted messages.
func (s *Stream) openSession(ctx context.Context) error {
	nc, stream, err := s.lookupStream(ctx)
	if err != nil {
		return err
	}
	info := stream.CachedInfo()
	if err := s.checkIdentity(ctx, nc, info); err != nil {
		return err
	}
	c, err := s.ensureConsumer(ctx, nc, stream)
	if err != nil {
		return s.spec.explainOldServer(err, nc.ConnectedServerVersion())
	}
	at := c.CachedInfo().Delivered
	s.adoptStream(info, at.Stream)
	s.recordState(info)
	s.accountForStart(info)
	s.pending, s.lostConsumer, s.checkpoint.SurveyAt = c.CachedInfo().NumPending, false, time.Now().Add(minSurveyDelay)
	s.last = max(s.last+1, info.State.FirstSeq) - 1
	s.catchUpTo = max(s.last, at.Stream)
	s.session = &session{nc: nc, lost: nc.StatusChanged(nats.CLOSED), consumer: c, delivered: at.Consumer}
	s.mu.Lock()
	s.nc = nc
	s.mu.Unlock()
	if nc.IsClosed() {
		return nats.ErrConnectionClosed
	}
	return nil
}

// explainOldServer adds the remedy to err if a server of the given version is too old to create the spec's consumer.
// Before 2.9, such a server does not respond at all.
func (s *Spec) explainOldServer(err error, version string) error {
	var minor int
	if _, scanErr := fmt.Sscanf(version, "2.%d", &minor); scanErr != nil || minor >= 10 || minor == 9 && len(s.Subjects) == 0 {
		return err
	}
	return fmt.Errorf("%w; upgrade the server from NATS %s: drm needs 2.9, or 2.10 with source.subjects", err, version)
}

// startPull asks the consumer for up to count messages.
func (s *Stream) startPull(ctx context.Context, count int) error {
	if err := s.checkStart(ctx); err != nil || s.session == nil {
		return err
	}
	pull, cancel := limit.WithTimeout(context.WithoutCancel(ctx), s.pullExpiry, nil).FixDeadline()
	batch, err := s.session.consumer.Fetch(min(count, s.pullBatch), jetstream.FetchContext(pull), jetstream.FetchHeartbeat(min(heartbeat, s.pullExpiry/3)))
	if err != nil {
		cancel()
		return fmt.Errorf("receive from stream %s: %w", s.spec.Stream, err)
	}
	s.session.batch, s.session.cancelPull, s.session.pullEnd = batch, cancel, s.session.delivered+uint64(min(count, s.pullBatch))
	return nil
}

// receive waits for a message of the pull until other work is due, and appends all available ones to s.received.
func (s *Stream) receive(ctx context.Context) error {
	sess := s.session
	if err := s.drainPull(); err != nil || sess.batch == nil || len(s.received) > 0 {
		return err
	}
	tick := time.NewTimer(min(s.consumerAckWait/3, time.Until(s.nextSurveyAt())))
	defer tick.Stop()
	select {
	case m, ok := <-sess.batch.Messages():
		if !ok {
			if err := s.finishPull(); err != nil || sess.delivered >= sess.pullEnd || !s.isFiltered() {
				return err
			}
			return s.survey(ctx, true)
		}
		s.received = append(s.received, m)
	case <-tick.C:
	case <-sess.lost:
		return fmt.Errorf("receive from stream %s: %w", s.spec.Stream, nats.ErrConnectionClosed)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	return s.drainPull()
}

// drainPull appends the available messages of the pull, if there is one, to s.received.
func (s *Stream) drainPull() error {
	for s.session.batch != nil {
		select {
		case m, ok := <-s.session.batch.Messages():
			if !ok {
				return s.finishPull()
			}
			s.received = append(s.received, m)
		default:
			return nil
		}
	}
	return nil
}

// finishPull cleans up after a pull that is complete or has timed out.
func (s *Stream) finishPull() error {
	err := s.session.batch.Error()
	s.session.cancelPull()
	s.session.batch = nil
	if err == nil || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, nats.ErrTimeout) {
		return nil
	}
	return fmt.Errorf("receive from stream %s: %w", s.spec.Stream, err)
}

// closeSession ends the session. The next session reads received but unprocessed messages again by sequence.
func (s *Stream) closeSession() {
	if s.session == nil {
		return
	}
	if s.session.batch != nil {
		s.session.cancelPull()
		for range s.session.batch.Messages() {
			// Drain the channel. The client closes it when the pull has ended.
		}
	}
	s.session.nc.RemoveStatusListener(s.session.lost)
	s.session, s.received = nil, nil
}

// answerUnsettled sends payload as the acknowledgement of all unsettled messages.
func (s *Stream) answerUnsettled(payload []byte) {
	s.mu.Lock()
	nc, replies := s.nc, slices.Collect(maps.Values(s.unacked))
	s.mu.Unlock()
	publishAcks(nc, replies, payload)
}

// Settled acknowledges events by their refs. It does not wait for a response: if an ack is lost, the message is
// redelivered and acknowledged again.
func (s *Stream) Settled(refs []string) {
	var replies []string
	s.mu.Lock()
	nc := s.nc
	for _, ref := range refs {
		if reply, ok := s.unacked[ref]; ok {
			delete(s.unacked, ref)
			replies = append(replies, reply)
		}
	}
	s.mu.Unlock()
	publishAcks(nc, replies, ack)
}

// publishAcks publishes payload to each reply subject. Errors are ignored, because the server then redelivers the
// messages and they are acknowledged again.
func publishAcks(nc *nats.Conn, replies []string, payload []byte) {
	for _, reply := range replies {
		if nc.Publish(reply, payload) != nil {
			return
		}
	}
}

// ownerMarker is the description of consumers that drm created. drm updates them to match the spec, and uses all other
// consumers unchanged.
const ownerMarker = "made by drm"

// ensureConsumer returns the durable consumer. It creates the consumer if it is missing, and updates it if drm owns it
// and the spec has changed.
func (s *Stream) ensureConsumer(ctx context.Context, nc *nats.Conn, stream jetstream.Stream) (jetstream.Consumer, error) {
	ctx, cancel := withRequestTimeout(ctx)
	defer cancel()
	want := jetstream.ConsumerConfig{
		Durable: s.consumer, Description: ownerMarker, DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: s.last + 1,
		AckPolicy: jetstream.AckExplicitPolicy, AckWait: s.ackWait, MaxAckPending: s.maxAckPending, MaxDeliver: -1, FilterSubjects: s.spec.Subjects,
	}
	if stream.CachedInfo().Config.Retention == jetstream.WorkQueuePolicy {
		want.DeliverPolicy, want.OptStartSeq = jetstream.DeliverAllPolicy, 0 // the only policy that a work queue allows
	}
	c, err := stream.Consumer(ctx, s.consumer)
	switch {
	case errors.Is(err, jetstream.ErrConsumerNotFound):
		s.lostConsumer = !s.checkpoint.IsZero()
		s.addOwner(nc, &want)
		c, err = stream.CreateConsumer(ctx, want)
	case err == nil:
		if err := s.checkConsumer(c.CachedInfo().Config); err != nil {
			return nil, fmt.Errorf("use consumer %s of stream %s: %w; change it, or name another in source.consumer", s.consumer, s.spec.Stream, err)
		}
		if have := c.CachedInfo().Config; have.Description == ownerMarker && (s.addOwner(nc, &have) ||
			have.AckWait != s.ackWait || have.MaxAckPending != s.maxAckPending || !slices.Equal(filterSubjects(have), s.spec.Subjects)) {
			have.AckWait, have.MaxAckPending, have.FilterSubject, have.FilterSubjects = s.ackWait, s.maxAckPending, "", s.spec.Subjects
			c, err = stream.UpdateConsumer(ctx, have)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("use consumer %s of stream %s: %w", s.consumer, s.spec.Stream, fence.PreferCause(ctx, err))
	}
	s.adoptLimits(c.CachedInfo().Config)
	return c, nil
}

// checkConsumer returns an error if a consumer with this configuration cannot be used to deliver events.
func (s *Stream) checkConsumer(c jetstream.ConsumerConfig) error {
	ours := c.Description == ownerMarker
	switch theirs := filterSubjects(c); {
	case c.AckPolicy != jetstream.AckExplicitPolicy:
		return errors.New("it does not require acks (ack policy explicit)")
	case c.HeadersOnly:
		return errors.New("it delivers headers without data (headers_only)")
	case len(c.BackOff) > 0:
		return errors.New("it redelivers on its own schedule (backoff), even while events are in flight")
	case !ours && len(s.spec.Subjects) > 0 && !slices.Equal(theirs, s.spec.Subjects):
		return fmt.Errorf("it filters on the subjects %q, which differ from source.subjects", strings.Join(theirs, ", "))
	}
	return nil
}

// adoptLimits copies the consumer's subjects, ack wait and pull limits to s.
func (s *Stream) adoptLimits(c jetstream.ConsumerConfig) {
	s.subjects, s.pullExpiry = filterSubjects(c), pullTimeout
	s.consumerAckWait = c.AckWait
	if s.consumerAckWait <= 0 {
		s.consumerAckWait = s.ackWait
	}
	s.pullBatch = c.MaxRequestBatch
	if s.pullBatch <= 0 {
		s.pullBatch = maxBatch
	}
	if c.MaxRequestExpires > 0 {
		s.pullExpiry = min(s.pullExpiry, c.MaxRequestExpires)
	}
}

// maxBatch is the largest pull, in messages, unless the consumer sets its own limit.
const maxBatch = 1000

// filterSubjects returns the subjects that a consumer filters on.
func filterSubjects(c jetstream.ConsumerConfig) []string {
	if c.FilterSubject != "" {
		return []string{c.FilterSubject}
	}
	return c.FilterSubjects
}
