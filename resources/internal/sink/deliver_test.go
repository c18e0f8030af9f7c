package sink

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/stall"
)

// idleOwner has the methods of an Owner that most tests don't observe.
type idleOwner struct{}

func (idleOwner) Stalled()                       {}
func (idleOwner) Overhead() int                  { return 0 }
func (idleOwner) Missed(Gap) bool                { return false }
func (idleOwner) Discarded(int)                  {}
func (idleOwner) Overflowed(error)               {}
func (idleOwner) Report(cluster.Condition)       {}
func (idleOwner) Sent(uint64)                    {}
func (idleOwner) Lost(_, _ uint64)               {}
func (idleOwner) Abandoned(int, error)           {}
func (idleOwner) Overtaken()                     {}
func (idleOwner) DeadLettered(error)             {}
func (idleOwner) MayBlock() bool                 { return true }
func (idleOwner) DescribeBacklog() stall.Backlog { return stall.Backlog{} }

// messageOwner is the Owner of the Buffer of deliver. Its sink gets no gaps.
type messageOwner struct {
	idleOwner
	origin    Message
	abandoned RefusedError
}

func (o *messageOwner) Origin() Message { return o.origin }

func (o *messageOwner) Abandoned(n int, reason error) {
	o.abandoned = RefusedError{Messages: o.abandoned.Messages + n, Err: reason}
}

// RefusedError describes messages that the sink has abandoned.
type RefusedError struct {
	Messages int
	Err      error // the reason for the last of the messages
}

// Error returns the number of abandoned messages and the reason.
func (e *RefusedError) Error() string {
	return fmt.Sprintf("send to sink: %d abandoned: %v", e.Messages, e.Err)
}

// Unwrap returns e.Err.
func (e *RefusedError) Unwrap() error { return e.Err }

// textItem returns an item that its source has just sent.
func textItem(text string) Item {
	return Item{Type: "drm.test.message", Data: slices.Clip([]byte(text)), Since: time.Now()}
}

// deliver sends messages to s as a poll does: it queues them in a Buffer, and flushes that. ctx stands for the claim.
// All messages get the Source of the first. s stays open, and keeps its connection and its batch size for the next
// call.
//
// The error is the cause of ctx, or why rejected messages are still waiting, or a *RefusedError for abandoned ones.
func deliver(ctx context.Context, s Sink, messages []Message) error {
	owner := &messageOwner{origin: messages[0]}
	b := &Buffer{Sink: s, owner: owner, held: ctx, seq: max(messages[0].Seq, 1) - 1}
	b.holding.Budget = s.set.budget
	b.Sink.onAttempt = func(err error) {
		b.recordAttempt(err)
		s.onAttempt(err)
	}
	for _, m := range messages {
		item := Item{ID: m.ID, Type: m.Type, Subject: m.Subject, Data: m.Data, ContentType: m.ContentType, IsChange: m.IsChange}
		b.addItem(&item)
		b.enqueue(&element{item: item, at: m.Time}) // Push would replace the time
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
