package webhook

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/natslog"
	"github.com/drm-cluster/drm/resources/internal/pacing"
)

// reader reads events from the source, one batch at a time on another goroutine, and queues the selected ones in the
// lane. Only the loop's goroutine may call its methods.
type reader struct {
	*scope
	lane    *lane
	onGap   func(error) // called when events were deleted before they were read
	results chan readResult
	pacer   limit.Pacer

	readCtx    context.Context // of reads since the last seek
	cancelRead context.CancelFunc
	busy       bool // a read is in progress
	hasRead    bool // a read of this run has returned

	lastErr    error     // why the source can't be read at present
	retryAt    time.Time // when to read again after lastErr, or zero
	backoff    pacing.Backoff
	unanswered stall.Streak // of the reads from JetStream

	use       memoryUse
	cursorDue dueSignal // nil unless the cursor is lazy

	streamReading
	consumers consumerRecords
}

// readResult is the result of one source.Next.
type readResult struct {
	events     []events.Event
	err        error
	checkpoint *natslog.Checkpoint // of a stream that could be read
}

func newReader(sc *scope, l *lane, onGap func(error)) *reader {
	stream, _ := sc.source.(*natslog.Stream)
	var cursorDue dueSignal
	if sc.spec.hasLazyCursor() {
		cursorDue = make(dueSignal, 1)
	}
	return &reader{
		scope: sc, lane: l, onGap: onGap, results: make(chan readResult, 1), pacer: limit.NewPacer(sc.ctx), cursorDue: cursorDue,
		backoff: pacing.Backoff{Initial: 100 * time.Millisecond, Max: 30 * time.Second}, stream: stream,
	}
}

// seek moves the source to the lane's position. No read may be in progress.
func (r *reader) seek() {
	if r.stream != nil {
		r.stream.Resume(r.lane.position, r.lane.checkpoints.current, r.consumers.owner)
	} else {
		r.source.Seek(r.lane.position)
	}
	r.readCtx, r.cancelRead = context.WithCancel(r.ctx)
}

// stop cancels the work in progress, releases the run's memory, and withdraws the stream's backlog from the metrics.
func (r *reader) stop() {
	r.cancelRead()
	r.setCharge(0)
	r.chargeRequests(0)
	if r.consumers.cancel != nil {
		r.consumers.cancel()
	}
	r.env.Meter.Rates.SetStreamBacklog(r.claim.Key, 0)
}

// readAhead starts the next read if the lane wants events, unless paused is set or a retry is not due yet. If the lane
// was rewound, it first cancels the read in progress and seeks. A stream that is not read is surveyed instead.
func (r *reader) readAhead(paused bool, now time.Time) {
	r.chargeQueue(now)
	defer r.planMemoryCheck(now)
	if !now.Before(r.retryAt) {
		r.retryAt = time.Time{}
	}
	r.lane.checkpoints.current.Consume(uint64(r.lane.position.Rev))
	if r.lane.needsSeek {
		r.cancelRead()
	}
	if r.busy {
		return
	}
	if r.lane.needsSeek {
		r.seek()
		r.lane.needsSeek = false
	}
	if !r.retryAt.IsZero() {
		return
	}
	count, consumed := 0, r.lane.position
	if r.lane.wantsEvents() && !paused {
		count = r.reserveRead(now)
	}
	if count == 0 && (r.stream == nil || now.Before(r.surveyAt)) {
		return
	}
	r.busy = true
	r.group.Go(func() {
		if r.stream != nil {
			r.results <- r.pollStream(r.readCtx, count, consumed)
			return
		}
		batch, err := r.readTopics(r.readCtx, count)
		r.results <- readResult{events: batch, err: err}
	})
}

// hasBacklog reports whether a read of topics is in progress and will find events.
func (r *reader) hasBacklog() bool { return r.busy && !r.isDrained() }

// isDrained reports whether no event of topics is left to read.
func (r *reader) isDrained() bool {
	topics, ok := r.source.(*topicSource)
	return !ok || topics.subscription.IsDrained()
}

// handleResult passes the events of a read to the lane, or handles its error. It returns an error only if the source is
// closed.
func (r *reader) handleResult(res readResult) error {
	r.busy, r.hasRead = false, true
	res.err = r.tokens.Secrets.HideError(res.err)
	r.adoptCheckpoint(res)
	r.adoptSkips()
	r.finishRead(res)
	switch {
	case r.lane.needsSeek || res.err != nil && res.checkpoint == nil && fence.Cause(r.ctx) != nil:
		return nil // the events will be read again
	case errors.Is(res.err, eventlog.ErrClosed):
		return fmt.Errorf("read events: %w", res.err)
	case errors.Is(res.err, eventlog.ErrGap), errors.Is(res.err, eventlog.ErrAnother):
		r.onGap(res.err)
		if errors.Is(res.err, eventlog.ErrAnother) {
			r.lane.restartLog(res.err)
		}
		return nil
	case res.err != nil:
		r.lastErr = res.err
		if stream := r.spec.Source.jetstream; stream != nil {
			r.unanswered.Add(stream.URL, res.err, time.Now())
		}
		r.retryAt = time.Now().Add(r.backoff.Next(0))
		r.runLogger().Warn("events can't be read; retrying", "in", time.Until(r.retryAt).Round(time.Millisecond), "err", res.err)
		return nil
	}
	r.lastErr, r.unanswered = nil, stall.Streak{}
	r.backoff.Reset()
	for _, e := range res.events {
		r.pacer.Pace(r.ctx)
		r.routeEvent(e, time.Now())
	}
	return nil
}

// routeEvent queues e under its ordering key if the spec selects it, and otherwise skips it. If the filter or the
// ordering key can't be evaluated, e becomes a dead letter.
func (r *reader) routeEvent(e events.Event, now time.Time) {
	if r.lane.isRedelivery(e) {
		return
	}
	if s := r.lane.history.current(); s.wasSkipped(&e) || s.findMask(e.Topic, e.At) != nil {
		r.lane.advancePast(e, now)
		return
	}
	if e.Aside != "" {
		r.runLogger().Warn("a part of an event is ignored", "event", e.Ref(), "reason", e.Aside)
		r.lane.recordAside(e)
	}
	switch selected, key, err := r.spec.classifyEvent(&e); {
	case err != nil:
		r.lane.deadLetterUnfiltered(e, err, now)
	case selected:
		r.lane.enqueue(e, key, now)
	default:
		r.lane.skip(e, now)
	}
}

// err returns why the source can't be read at present, or nil. A disabled webhook doesn't need its source.
func (r *reader) err() error {
	err := cmp.Or(r.lastErr, r.fullErr)
	if err == nil || r.lane.disabled != nil {
		return nil
	}
	return fmt.Errorf("read events: %w", err)
}

// source is the log from which a webhook delivers: the cluster's topics, or a NATS stream (natslog.Stream). Origin,
// Seek and Next must not be called concurrently. The other methods may be called at any time before Close.
type source interface {
	// Origin returns the position after which a new webhook with "start": "now" starts.
	Origin(ctx context.Context) (events.Position, error)
	// Seek makes Next continue after a position.
	Seek(after events.Position)
	// Next blocks until there is an event, and returns up to most events in log order. It may return an event again
	// until that is acknowledged. eventlog.ErrGap and eventlog.ErrAnother are returned once, and eventlog.ErrClosed is
	// final. After any other error, Next may be called again.
	Next(ctx context.Context, most int) ([]events.Event, error)
	// Get returns the event with the given ref, or eventlog.ErrGone.
	Get(ctx context.Context, ref string) (events.Event, error)
	// Close releases everything that Seek has started.
	Close()
}

// acker is a source that retains events for a webhook until they are acknowledged. The cluster's topics need no
// acknowledgement: an event stays until it is trimmed, and package trim reads the ledger.
type acker interface {
	// Settled acknowledges events whose final state is stored in the ledger.
	Settled(refs []string)
}

// topicSource implements source with the cluster's topics.
type topicSource struct {
	*eventlog.Log
	names        []string
	key          cluster.Key // of the webhook
	subscription *eventlog.Subscription
}

// Origin implements source. It returns the position at which the webhook was created, so that no event published since
// is missed.
func (t *topicSource) Origin(ctx context.Context) (events.Position, error) {
	return t.Log.Origin(ctx, t.key)
}

// Seek implements source.
func (t *topicSource) Seek(after events.Position) {
	t.Close()
	t.subscription = t.Subscribe(t.names, after)
	t.subscription.Own(t.key.String())
}

// Next implements source.
func (t *topicSource) Next(ctx context.Context, limit int) ([]events.Event, error) {
	return t.subscription.Next(ctx, limit)
}

// Close implements source.
func (t *topicSource) Close() {
	if t.subscription != nil {
		t.subscription.Close()
	}
}

// sourceSpec is the "source" field of a spec, which names a log to deliver instead of the cluster's topics.
type sourceSpec struct{ jetstream *natslog.Spec }

// SpecTypes returns the values of "type", for the schema.
func (*sourceSpec) SpecTypes() []string { return []string{sourceJetStream} }

// UnmarshalJSON decodes the field strictly. The allowed members depend on "type".
func (s *sourceSpec) UnmarshalJSON(b []byte) error {
	var head struct {
		Type any `json:"type"`
	}
	if err := json.Unmarshal(b, &head); err != nil || head.Type != sourceJetStream {
		return specs.Invalid("type", fmt.Sprintf("must be %q, the only supported type; for the cluster's own events, use topics instead of source", sourceJetStream))
	}
	s.jetstream = &natslog.Spec{}
	return specs.Decode(b, s.jetstream)
}

func (s sourceSpec) check() error {
	if s.jetstream == nil {
		return nil
	}
	return specs.Within("source", s.jetstream.Check())
}

const sourceJetStream = "jetstream"

// identity returns a name for the source, or "" for the cluster's topics. A position is valid only in the source that
// it came from.
func (s sourceSpec) identity() string {
	if s.jetstream == nil {
		return ""
	}
	return s.jetstream.Name()
}
