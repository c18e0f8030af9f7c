package sink

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/fence"
)

// Open opens the sink described by to. It must be called before any other method. An error inherited from the previous
// run stays in the condition until the first send attempt.
//
// spec is nil for a resource whose source can wait. Its Push never blocks, and it calls Flush after each batch.
func (b *Buffer[T]) Open(set *Set, to Spec, spec *BufferSpec, c cluster.Claim, owner Owner[T]) {
	b.open(set, to, spec, c, plainOwner[T]{owner})
}

// plainOwner adapts the Owner of another module's kind to feedOwner.
type plainOwner[T any] struct{ Owner[T] }

func (plainOwner[T]) Since(_ *T, arrivedAt time.Time) time.Time { return arrivedAt }
func (plainOwner[T]) Lost(_, _ uint64)                          {}
func (plainOwner[T]) Abandoned(*RefusedError)                   {}
func (plainOwner[T]) DeadLettered(error)                        {}
func (plainOwner[T]) MayBlock() bool                            { return true }
func (o plainOwner[T]) MeasureMemory(item *T) int               { return o.Size(item) }
func (o plainOwner[T]) DroppedOverBudget(error)                 { o.Dropped(metrics.DropBufferFull, 1) }
func (plainOwner[T]) DescribeBacklog() stall.Backlog            { return stall.Backlog{} }

// Send delivers messages in order and blocks until each is accepted or abandoned. It counts abandoned messages and
// reports them in a *RefusedError. If ctx ends first, it returns an *EndedError. Send does not retain the messages, so
// it abandons whatever the target rejects. A Buffer first finds out whether the target rejects everything.
func (s Sink) Send(ctx context.Context, messages []Message) error {
	var refused RefusedError
	done := 0
	for batch := range slices.Chunk(messages, s.spec.Batch.Max) {
		o, err := s.sendBatch(ctx, batch, time.Now())
		if err != nil {
			return &EndedError{Done: done, Err: err}
		}
		if len(o.rejected) > 0 {
			refused = RefusedError{Messages: refused.Messages + len(o.rejected), Err: o.reason}
			s.countAbandoned(batch[0], len(o.rejected))
		}
		done += len(batch)
	}
	if refused.Messages > 0 {
		return &refused
	}
	return nil
}

// EndedError is returned by Send when ctx ended before all messages were accepted.
type EndedError struct {
	Done int   // leading messages that were accepted or abandoned; the outcome of the rest is unknown
	Err  error // the cause of ctx
}

// Error returns the text of e.Err.
func (e *EndedError) Error() string { return e.Err.Error() }

// Unwrap returns e.Err.
func (e *EndedError) Unwrap() error { return e.Err }

// Pass sends the gap g, if not nil, and items directly to the sink. It returns when the sink has accepted them or ctx
// ends. Pass is for resources that can read undelivered messages again and so need no queue; they must not use Push or
// Note.
//
// Deprecated: Pass drops whatever the sink rejects, even if that is everything. Open the Buffer without a BufferSpec,
// and use Push and Flush.
func (b *Buffer[T]) Pass(ctx context.Context, g *Gap, items []T) error {
	batch := make([]element[T], 0, len(items)+1)
	if g != nil {
		batch = append(batch, element[T]{gap: &gap{Gap: *g, seqCount: 1}})
	}
	now := time.Now()
	for _, item := range items {
		batch = append(batch, element[T]{item: item, at: now})
	}
	messages := b.appendMessages(nil, batch)
	if len(messages) == 0 {
		return fence.Cause(ctx)
	}
	err := b.Sink.Send(ctx, messages)
	if refused, ok := errors.AsType[*RefusedError](err); ok {
		b.reportAbandoned(refused)
		return nil
	}
	return err
}

// dropStreakDelay is how long every message must have been dropped before Judge reports it.
const dropStreakDelay = time.Minute

// dropStreak tracks an unbroken series of dropped messages. Buffer.mu protects reportedErr.
type dropStreak struct {
	since       *time.Time // start of the series; nil if the last message was not dropped
	reportedErr error      // error shown in the status, or nil
}

// streakOrigin is the initial dropStreak.since. It lies far in the past, so that a drop of the very first message is
// reported immediately.
var streakOrigin time.Time

// Judge records the result of evaluating the spec's expressions on one message. A non-nil err counts the message as
// dropped. If the expressions fail on every message, the resource's status reports the error until they succeed again.
// Judge must not be called concurrently.
//
// Deprecated: Judge tells the sink nothing. Use Note for a message that is dropped, and Show for the error.
func (b *Buffer[T]) Judge(err error) {
	if err != nil {
		b.owner.Dropped(metrics.DropExpression, 1)
		err = fmt.Errorf("every message is dropped: %w", err)
	}
	streak := &b.exprDrops
	switch {
	case err == nil && streak.since == nil:
		return
	case err == nil:
		streak.since = nil
	case streak.since == nil:
		streak.since = new(time.Now())
		return
	case time.Since(*streak.since) < dropStreakDelay:
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if (err == nil) != (streak.reportedErr == nil) {
		streak.reportedErr = err
		b.reportCondition()
	}
}

// NoteWithin is like Note, but delays delivery of the gap by up to wait. The gap is delivered earlier if a message
// follows it or the Buffer is closed.
//
// Deprecated: A gap lasts until messages arrive again. Keep it open until then, and use Note.
func (b *Buffer[T]) NoteWithin(g Gap, wait time.Duration) {
	if wait == 0 || b.spec == nil {
		b.Note(g)
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return
	}
	b.enqueueGap(&gap{Gap: g, seqCount: 1})
	time.AfterFunc(wait, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.startDelivery()
	})
}
