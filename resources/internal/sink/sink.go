// Package sink delivers the messages that resources receive, for drm's own use.
//
//	websocket ─┐                                      ┌─ stdout:  lines, one writer for the process
//	redis      ├─ pipeline ──Push──▶ Buffer ─batches─▶├─ file:    lines, rotated, one writer for each file
//	http_poll ─┘      ▲                │     retries  ├─ http:    POST, by package httpclient
//	                  └── Sent, Lost ──┘              ├─ event:   a topic of events, and so webhooks
//	                                                  ├─ nats:    a subject, plain or in JetStream
//	                                                  ├─ redis:   a stream, or a channel
//	                                                  └─ receive: a callback of the program
//
// Guarantees:
//
//   - A Buffer holds each message until the target has accepted or rejected it. It is bounded by its spec and the
//     process's memory (budget.go), for which a feed waits before it reads (reading.go). A resource whose source can wait
//     also calls Flush after each batch, which provides backpressure.
//   - Delivery is at least once and in order. If a response is lost, the message is resent with the same ID. A receiver
//     deduplicates by ID, and discards a previous holder's messages by drmepoch.
//   - A batch that may have failed because of its size or of one message is sent in smaller parts (retry.go).
//   - Messages that the target rejects, or does not accept within the spec's time limit if it has one, are counted and
//     handled according to on_error. A Buffer keeps them while the target rejects everything (rejection.go).
//   - If the subject, stream, channel or topic comes from the message (name.go), the order holds for each name.
//   - A gap can be told from data in every format.
//   - Nothing is sent after ctx has ended. ctx.Err is checked before every attempt, because a paused process may resume
//     with its claim lost and its timers due.
//   - Resources with the same target share a connection. On standard output and Redis, slow feeds also share writes
//     (lone.go).
package sink

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/metrics/rates"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/natsconn"
	"github.com/drm-cluster/drm/resources/internal/pool"
	"github.com/drm-cluster/drm/resources/internal/redisconn"
	"github.com/drm-cluster/drm/resources/internal/sample"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// Message is one message that a resource received.
type Message struct {
	ID          string // unique within Source; the same in every attempt
	Source      string // drm/<kind>/<id>, such as drm/websocket/trades
	Type        string // such as drm.websocket.message
	Subject     string
	Time        time.Time // arrival time
	Data        []byte
	ContentType string // media type of Data; detected from Data if empty
	Epoch       int64  // epoch of the claim under which the message was received
	Seq         uint64 // sequence number within the epoch, starting at 1
	Node        string // ID of the holder
	// IsChange means that drm has made ID for one change of a poll. A repetition may have other data, in the members of
	// hash_ignore.
	IsChange bool
}

// Output has the destinations that the node's program provides.
type Output struct {
	Stdout io.Writer
	Dir    string // root directory of file sinks; empty disables them
	// Receive, if set, is called for each message of the sinks of type receive and stdout. After an error or a panic
	// the message is retried. An error marked with cluster.Permanent refuses the message.
	Receive func(context.Context, Message) error
	// ReceiveBatch, if set, is called in place of Receive, with up to batch.max messages. After an error the batch is
	// retried in smaller parts, and a permanent error refuses only a message that is alone in its batch. It must
	// neither keep nor change the slice.
	ReceiveBatch func(context.Context, []Message) error
}

// Options has the parts of a kindenv.Env that sinks use.
type Options struct {
	Output
	HTTP    *httpclient.Pools
	NATS    *natsconn.Conns
	Redis   *redisconn.Dialer
	Publish eventlog.PublishFunc
	Full    func(ctx context.Context, topic string) error
	Meter   metrics.Meter
	Sample  *sample.Run
}

// Set opens the sinks of a node and owns their shared connections and files. It is safe for concurrent use.
type Set struct {
	Options
	budget     *footprint.Budget
	stdout     *sharedStdout
	receive    target // the program's callback, or nil
	files      pool.Pool[string, *sharedFile]
	redisConns pool.Pool[redisServer, *sharedConn]
}

// NewSet returns a Set. Close it after all of its sinks are closed.
func NewSet(o Options) *Set {
	return &Set{Options: o, budget: footprint.ProcessBudget(), stdout: newSharedStdout(o.Stdout), receive: o.findCallback()}
}

// Open returns the sink that spec describes. The caller must close it. The sink shares the tokens of the run that owns
// cache, and keeps that run's secrets out of gaps and dead letters. onAttempt is called after each attempt, with the
// error if the attempt failed and with nil otherwise.
func (s *Set) Open(spec Spec, cache *tokens.Cache, onAttempt func(error)) Sink {
	k := spec.resolved()
	if s.Sample != nil {
		k = &sampleSpec{targetSpec: k, run: s.Sample}
	}
	opened := Sink{set: s, spec: k.shared(), tokens: cache, retries: &retryState{limit: newBatchLimit(k.shared().Batch.Max)}, onAttempt: onAttempt}
	opened.target = k.open(opened)
	return opened
}

// Close waits until a write to standard output that is in progress has finished, or until ctx ends.
func (s *Set) Close(ctx context.Context) error {
	if err := s.stdout.acquire(ctx); err != nil {
		return fmt.Errorf("close sinks: standard output is blocked: %w", err)
	}
	s.stdout.release()
	return nil
}

// target is the destination of a Sink. There is one implementation for each sink type.
type target interface {
	// send makes one attempt and returns nil if all messages were accepted. A *refusalError or *partialError lists the
	// messages that were not accepted. After any other error the outcome is unknown, and all messages are retried.
	send(ctx context.Context, batch []Message) error
	// close releases the target's connections and files. It is called once, and never concurrently with send.
	close()
}

// Sink delivers the messages of one resource. It is not safe for concurrent use.
type Sink struct {
	set       *Set
	spec      *commonSpec
	target    target
	retries   *retryState
	onAttempt func(error)
	tokens    *tokens.Cache // of the run
}

// Linger waits up to batch.linger for a batch to fill. It returns early when enough is closed or ctx ends. It returns
// immediately if waiting, the number of queued messages, is zero or already a full batch.
func (s Sink) Linger(ctx context.Context, waiting int, enough <-chan struct{}) {
	linger := time.Duration(s.spec.Batch.Linger)
	if linger <= 0 || waiting == 0 || waiting >= s.spec.Batch.Max {
		return
	}
	timer := time.NewTimer(linger)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-enough:
	case <-ctx.Done(): // sendBatch checks ctx
	}
}

// Close releases the sink, and closes its connection unless another sink uses it.
func (s Sink) Close() { s.target.close() }

// outcome is the result of sending one batch.
type outcome struct {
	rejected      []Message // neither accepted nor dead letters, in order
	reason        error     // for the last of rejected
	deadLetterErr error     // why messages became dead letters; nil if none did
	accepted      int       // after an error: the messages that the sink has accepted, without gaps
}

// sendBatch sends a batch until each message is accepted, rejected or, depending on on_error, given up. giveUpFrom is
// the time from which retry.give_up is measured, or zero for a single attempt. The error is the cause of ctx.
func (s Sink) sendBatch(ctx context.Context, batch []Message, giveUpFrom time.Time) (o outcome, err error) {
	t := transfer{sink: s, unsent: batch, least: 1, backoff: s.spec.backoff()}
	if !giveUpFrom.IsZero() {
		t.giveUpAt = giveUpFrom.Add(time.Duration(s.spec.Retry.GiveUp))
	}
	if err := t.run(ctx); err != nil {
		return outcome{accepted: countData(batch) - countData(t.unsent) - countData(t.abandoned)}, err
	}
	o.rejected, o.reason = sortBySeq(t.abandoned), t.reason
	if failed, reason := o.rejected, o.reason; len(failed) > 0 && s.spec.OnError == errorDeadLetter {
		o.rejected, o.reason = s.deadLetter(ctx, failed, reason)
		if len(o.rejected) < len(failed) {
			o.deadLetterErr = reason
		}
	}
	if o.reason != nil {
		if err := fence.Cause(ctx); err != nil {
			return outcome{accepted: countData(batch) - countData(t.abandoned)}, err
		}
	}
	return o, nil
}

// countData returns the number of messages that are not gaps.
func countData(messages []Message) (n int) {
	for _, m := range messages {
		if !isGap(m) {
			n++
		}
	}
	return n
}

// countAbandoned counts n messages of m's resource as dropped.
func (s Sink) countAbandoned(m Message, n int) {
	kind, _ := splitSource(m)
	s.set.Meter.Drop(kind, metrics.DropRefused, n)
}

// callsProgram reports whether the target is a callback of the program.
func (s Sink) callsProgram() bool {
	switch s.target.(type) {
	case receiveTarget, receiveBatchTarget:
		return true
	}
	return false
}

// keepsRejected reports whether a rejected message waits until it is known to be bad. It does not if the user has
// decided otherwise, with on_error or with a permanent error of Receive.
func (s Sink) keepsRejected() bool { return s.spec.OnError == errorBlock && !s.callsProgram() }

// sortBySeq restores the order of messages, and returns them.
func sortBySeq(messages []Message) []Message {
	slices.SortStableFunc(messages, func(a, b Message) int { return compareSeq(a, b.Seq) })
	return messages
}

// attempt makes one send attempt and records its metrics.
func (s Sink) attempt(ctx context.Context, batch []Message) error {
	start := time.Now()
	s.retries.progress.attemptAt.Store(start.UnixNano())
	err := s.target.send(ctx, batch)
	took := time.Since(start)
	s.retries.progress.recordEnd(took, err)
	s.countAttempt(batch, took, err)
	return err
}

// countAttempt adds one attempt to the metrics, and its accepted messages and its failure, if any, to the resource's
// rates.
func (s Sink) countAttempt(batch []Message, took time.Duration, err error) {
	s.set.Meter.Send(s.spec.Type, took, err == nil)
	kind, id, _ := strings.Cut(strings.TrimPrefix(batch[0].Source, "drm/"), "/")
	accepted, failed := 0, 1
	switch e := err.(type) { //nolint:errorlint // they are never wrapped
	case nil:
		accepted, failed = len(batch), 0
	case *refusalError:
		if e.messages != nil {
			accepted = len(batch) - len(e.messages) - len(e.untried)
		}
	case *partialError:
		accepted = len(batch) - len(e.messages) - len(e.untried)
	}
	s.set.Meter.Rates.Count(cluster.Key{Kind: kind, ID: id}, rates.Deliveries, accepted)
	s.set.Meter.Rates.Count(cluster.Key{Kind: kind, ID: id}, rates.Errors, failed)
}

// refusalError reports that the target permanently refused some messages of a batch and accepted the others.
type refusalError struct {
	messages []Message // the refused messages; nil if the whole batch was refused without naming any
	untried  []Message // messages that are still to be sent
	err      error     // the reason for the last of the messages
}

func (r *refusalError) Error() string { return r.err.Error() }

// partialError reports that the target accepted only part of a batch. The listed messages must be retried.
type partialError struct {
	messages []Message // those that have failed
	untried  []Message // those that follow them
	err      error     // the reason for the first of the messages
}

func (e *partialError) Error() string { return e.err.Error() }
