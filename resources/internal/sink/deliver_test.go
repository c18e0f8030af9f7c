package sink

import (
	"cmp"
	"context"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/stall"
)

// idleOwner has the methods of an Owner that most tests don't observe.
type idleOwner[T any] struct{}

func (idleOwner[T]) Size(*T) int                        { return 0 }
func (idleOwner[T]) MeasureMemory(*T) int               { return 0 }
func (idleOwner[T]) Missed(Gap) bool                    { return false }
func (idleOwner[T]) Dropped(string, int)                {}
func (idleOwner[T]) DroppedOverBudget(error)            {}
func (idleOwner[T]) Report(cluster.Condition)           {}
func (idleOwner[T]) Sent(uint64)                        {}
func (idleOwner[T]) Since(_ *T, at time.Time) time.Time { return at }
func (idleOwner[T]) Lost(_, _ uint64)                   {}
func (idleOwner[T]) Abandoned(*RefusedError)            {}
func (idleOwner[T]) Overtaken()                         {}
func (idleOwner[T]) DeadLettered(error)                 {}
func (idleOwner[T]) MayBlock() bool                     { return true }
func (idleOwner[T]) DescribeBacklog() stall.Backlog     { return stall.Backlog{} }

// messageOwner is the Owner of a Buffer whose items are whole messages. Its sink gets no gaps.
type messageOwner struct {
	idleOwner[Message]
	origin    Message
	abandoned RefusedError
}

func (o *messageOwner) Origin() Message { return o.origin }

func (o *messageOwner) Fill(m, item *Message) bool {
	*m = *item
	return true
}

func (o *messageOwner) Abandoned(e *RefusedError) {
	o.abandoned = RefusedError{Messages: o.abandoned.Messages + e.Messages, Err: e.Err}
}

// deliver sends messages to s as a poll does: it pushes them into a Buffer, and flushes that. ctx stands for the claim.
// s stays open, and keeps its connection and its batch size for the next call.
//
// The error is the cause of ctx, or why rejected messages are still waiting, or a *RefusedError for abandoned ones.
func deliver(ctx context.Context, s Sink, messages []Message) error {
	owner := &messageOwner{origin: messages[0]}
	b := &Buffer[Message]{Sink: s, owner: owner, held: ctx, seq: max(messages[0].Seq, 1) - 1}
	b.Sink.onAttempt = func(err error) {
		b.recordAttempt(err)
		s.onAttempt(err)
	}
	for _, m := range messages {
		if err := b.Push(context.Background(), m); err != nil {
			return err
		}
	}
	err := b.Flush()
	b.mu.Lock()
	err = cmp.Or(err, b.rejectionErr)
	b.mu.Unlock()
	b.cancelSends()
	b.deliveryWG.Wait()
	if err == nil && owner.abandoned.Messages > 0 {
		return &owner.abandoned
	}
	return err
}
