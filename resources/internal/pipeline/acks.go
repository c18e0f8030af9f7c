package pipeline

import (
	"context"
	"slices"
	"sync"
	"time"
)

// AckWriter is a connection on which messages are acknowledged.
type AckWriter interface {
	// WriteAck sends an acknowledgement. A failure must end the connection.
	WriteAck(text string)
}

// Ack is the acknowledgement of one message.
type Ack struct {
	To          AckWriter // the connection on which the message arrived
	Text        string
	First, Last uint64 // positions of the message's items; First > Last if there are none
}

// Acks holds acknowledgements until their messages are settled, and sends them in order. Those of lost messages are
// never sent. The goroutine that makes one due writes it, because the reader may be idle or blocked on a full buffer.
// Discarding one is always safe, because the server then resends the message. All methods except Add may be called on a
// nil *Acks.
type Acks struct {
	MaxCount, MaxBytes int // of pending acknowledgements, besides one for each buffered message
	// NextDelay returns how long the next acknowledgement must wait for a rate limit. If the result is not positive,
	// one is sent.
	NextDelay func() time.Duration

	countBuffered func() int // set by Kind.Open; may be nil

	mu       sync.Mutex // held while writing, so that a server that reads slowly causes backpressure
	pending  []Ack
	bytes    int
	settled  uint64
	lastLost uint64        // the highest position that will never reach the sink
	timer    *time.Timer   // fires when the rate limit allows the next acknowledgement
	emptied  chan struct{} // closed when pending becomes empty; nil if there is no waiter
}

// Add queues the acknowledgement of the newest message, which the sink may already have accepted or rejected. If the
// rate limit has caused too large a backlog, Add returns its length, and otherwise 0.
func (q *Acks) Add(a Ack) (backlog int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if a.First <= q.lastLost {
		return 0
	}
	q.pending, q.bytes = append(q.pending, a), q.bytes+len(a.Text)
	q.sendDue()
	for q.exceedsLimits(0) && (q.countBuffered == nil || q.exceedsLimits(q.countBuffered())) {
		if q.pending[0].Last <= q.settled {
			return len(q.pending)
		}
		q.popOldest() // with drop_oldest, reading continues for as long as the sink is down
	}
	return 0
}

// exceedsLimits reports whether too much is pending beside that many buffered messages, whose acknowledgements count
// against the node's memory.
func (q *Acks) exceedsLimits(buffered int) bool {
	return len(q.pending) > q.MaxCount+buffered || q.bytes > q.MaxBytes+buffered*ackBytes
}

func (q *Acks) popOldest() Ack {
	a := q.pending[0]
	q.pending[0] = Ack{}
	q.pending, q.bytes = q.pending[1:], q.bytes-len(a.Text)
	return a
}

// markSettled records that all messages up to a position are settled.
func (q *Acks) markSettled(position uint64) {
	if q == nil {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.settled = max(q.settled, position)
	q.sendDue()
}

// markLost records that the positions from first to last will never reach the sink, and discards their
// acknowledgements.
func (q *Acks) markLost(first, last uint64) {
	if q == nil {
		return
	}
	q.mu.Lock()
	q.lastLost = max(q.lastLost, last)
	q.mu.Unlock()
	q.discardIf(func(a Ack) bool { return max(a.First, first) <= min(a.Last, last) })
}

// DiscardFor removes the acknowledgements for a connection that has ended.
func (q *Acks) DiscardFor(to AckWriter) { q.discardIf(func(a Ack) bool { return a.To == to }) }

// discardIf removes the acknowledgements that match. match is called with q.mu held.
func (q *Acks) discardIf(match func(Ack) bool) {
	if q == nil {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.pending, q.bytes = slices.DeleteFunc(q.pending, match), 0
	for _, a := range q.pending {
		q.bytes += len(a.Text)
	}
	q.sendDue()
}

// sendDue writes the acknowledgements that are due, as far as the rate limit allows. The caller holds q.mu.
func (q *Acks) sendDue() {
	if q.timer != nil {
		q.timer.Stop()
	}
	for len(q.pending) > 0 && q.pending[0].Last <= q.settled {
		if wait := q.NextDelay(); wait > 0 {
			q.timer = time.AfterFunc(wait, func() { q.markSettled(0) })
			return
		}
		a := q.popOldest()
		a.To.WriteAck(a.Text)
	}
	if len(q.pending) == 0 && q.emptied != nil {
		close(q.emptied)
		q.emptied = nil
	}
}

// AwaitEmpty waits until no acknowledgement is pending, ctx ends or the timeout passes.
func (q *Acks) AwaitEmpty(ctx context.Context, timeout time.Duration) {
	if q == nil {
		return
	}
	q.mu.Lock()
	if q.emptied == nil {
		q.emptied = make(chan struct{})
	}
	emptied := q.emptied
	q.sendDue()
	q.mu.Unlock()
	select {
	case <-emptied:
	case <-ctx.Done():
	case <-time.After(timeout):
	}
}

// Drain is AwaitEmpty for the acknowledgements that only the rate limit still delays. Call it after Feed.CloseBuffer.
func (q *Acks) Drain(ctx context.Context, timeout time.Duration) {
	q.discardIf(func(a Ack) bool { return a.Last > q.settled })
	q.AwaitEmpty(ctx, timeout)
}
