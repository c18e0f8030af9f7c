package websocket

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/gorilla/websocket"
)

// ackGrace is how long a connection that drm is closing stays open for pending acknowledgements. It equals the time
// that sink.Buffer.Close allows the sink.
const ackGrace = 500 * time.Millisecond

// ack is a pending acknowledgement.
type ack struct {
	session     *session // on which the message arrived
	text        string
	first, last uint64 // sequence numbers of the message's items; first > last if there are none
}

// ackQueue holds acknowledgements until the sink has their messages, and sends them in order. The goroutine that makes
// one due writes it, because the reader may be idle or blocked on a full buffer. Discarding one is always safe: the
// server sends the message again. A spec without acknowledgements has a nil queue, on which only add must not be called.
type ackQueue struct {
	held context.Context // Claim.Held: the right to send during a planned stop

	mu        sync.Mutex // held while writing, so that a server that reads slowly causes backpressure
	pending   []ack
	bytes     int
	delivered uint64        // the sink has finished with all items up to this one
	lastLost  uint64        // the highest item that the sink will never have
	pace      *sendPace     // nil without send_rate
	timer     *time.Timer   // for the next turn of send_rate
	emptied   chan struct{} // closed when pending becomes empty; nil if nobody waits
}

func newAckQueue(held context.Context, rules replyRules, pace *sendPace) *ackQueue {
	if !slices.ContainsFunc(rules, func(r replyRule) bool { return r.After != afterRead }) {
		return nil
	}
	q := &ackQueue{held: held}
	if pace != nil {
		q.pace = &sendPace{Limiter: pace.Limiter}
	}
	return q
}

// add queues the acknowledgement of the newest message, which the sink may already have taken or refused.
func (q *ackQueue) add(a ack) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if a.first <= q.lastLost {
		return nil
	}
	q.pending, q.bytes = append(q.pending, a), q.bytes+len(a.text)
	q.sendDue()
	s := a.session.spec
	for len(q.pending) > s.Buffer.MaxMessages*len(s.Reply)+maxWaiting || q.bytes > int(s.Buffer.MaxBytes)+maxWaitingSize {
		if q.pending[0].last <= q.delivered {
			return errSendBacklog(len(q.pending))
		}
		q.popOldest() // with drop_oldest, reading goes on for as long as the sink is down
	}
	return nil
}

func (q *ackQueue) popOldest() ack {
	a := q.pending[0]
	q.pending[0] = ack{}
	q.pending, q.bytes = q.pending[1:], q.bytes-len(a.text)
	return a
}

// markDelivered records that the sink has finished with all items up to seq.
func (q *ackQueue) markDelivered(seq uint64) {
	if q == nil {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.delivered = max(q.delivered, seq)
	q.sendDue()
}

// markLost records that the sink will never have the items from first to last.
func (q *ackQueue) markLost(first, last uint64) {
	if q == nil {
		return
	}
	q.mu.Lock()
	q.lastLost = max(q.lastLost, last)
	q.mu.Unlock()
	q.discardIf(func(a ack) bool { return a.first <= last && a.last >= first })
}

// discardIf removes the acknowledgements that match. match is called with q.mu held.
func (q *ackQueue) discardIf(match func(ack) bool) {
	if q == nil {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.pending, q.bytes = slices.DeleteFunc(q.pending, match), 0
	for _, a := range q.pending {
		q.bytes += len(a.text)
	}
	q.sendDue()
}

// sendDue writes the acknowledgements that are due, as far as send_rate allows. The caller holds q.mu.
func (q *ackQueue) sendDue() {
	if q.timer != nil {
		q.timer.Stop()
	}
	for len(q.pending) > 0 && q.pending[0].last <= q.delivered {
		if wait := q.pace.wait(); wait > 0 {
			q.timer = time.AfterFunc(wait, func() { q.markDelivered(0) })
			return
		}
		a := q.popOldest()
		_ = a.session.write(websocket.TextMessage, []byte(a.text)) // a failure ends the session
	}
	if len(q.pending) == 0 && q.emptied != nil {
		close(q.emptied)
		q.emptied = nil
	}
}

// awaitEmpty waits until no acknowledgement is pending, ctx ends or the timeout passes.
func (q *ackQueue) awaitEmpty(ctx context.Context, timeout time.Duration) {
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

// drain waits for the acknowledgements that only send_rate still delays. The buffer must have been closed.
func (q *ackQueue) drain(deadline time.Time) {
	if q != nil {
		q.discardIf(func(a ack) bool { return a.last > q.delivered })
		q.awaitEmpty(q.held, time.Until(deadline))
	}
}
