package websocket

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/gorilla/websocket"
	"golang.org/x/time/rate"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources"
)

// Errors of Send that mean that nothing was sent.
var (
	ErrNotHeld      = control.ErrNotHeld
	ErrNotConnected = control.ErrNotConnected
	ErrBusy         = control.ErrBusy
)

// sendWaitTimeout limits how long Send waits for send_rate.
const sendWaitTimeout = 5 * time.Second

// register makes h available to Send.
func (r *Runner) register(h *socket) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sockets[h.id] = h
}

// unregister removes h from the sockets, unless a newer run has replaced it.
func (r *Runner) unregister(h *socket) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.sockets[h.id] == h {
		delete(r.sockets, h.id)
	}
}

// Send writes one message to the WebSocket of a resource that this node holds, and returns the epoch under which it was
// written. Success does not prove that the server received the message. Send waits for the spec's send_rate for at most
// 5 s, or until ctx ends. If nothing was sent, the error wraps ErrNotHeld, ErrNotConnected or ErrBusy. Send is safe for
// concurrent use.
func (r *Runner) Send(ctx context.Context, id string, data []byte, binary bool) (epoch int64, err error) {
	r.mu.Lock()
	h := r.sockets[id]
	r.mu.Unlock()
	if h == nil {
		return 0, ErrNotHeld
	}
	s := h.live.Load()
	if s == nil {
		return 0, ErrNotConnected
	}
	if h.limiter != nil {
		ctx, cancel := context.WithTimeout(ctx, sendWaitTimeout)
		defer cancel()
		if err := h.limiter.Wait(ctx); err != nil {
			return 0, fmt.Errorf("%w: %w", ErrBusy, err)
		}
	}
	kind := websocket.TextMessage
	if binary {
		kind = websocket.BinaryMessage
	}
	if err := s.write(kind, data); err != nil {
		return 0, fmt.Errorf("send: %w; the message may have been partly sent", err)
	}
	return h.epoch, nil
}

const (
	closeWriteTimeout          = time.Second // for writing a close frame
	readAfterWriteErrorTimeout = time.Second // how long reading continues after a failed write

	// Limits on the messages that wait for send_rate, not counting the subscriptions.
	maxQueuedSends = 1000
	maxQueuedBytes = 4 << 20
)

// sendLimiter enforces send_rate.
type sendLimiter struct {
	*rate.Limiter
	reservedAt time.Time // when the next message may be sent; zero if nothing is reserved
}

// nextDelay returns how long the next message must wait. If the result is not positive, the reservation is consumed and
// the caller must send. l may be nil.
func (l *sendLimiter) nextDelay() time.Duration {
	if l == nil {
		return 0
	}
	if l.reservedAt.IsZero() {
		l.reservedAt = time.Now().Add(l.Reserve().Delay())
	}
	left := time.Until(l.reservedAt)
	if left <= 0 {
		l.reservedAt = time.Time{}
	}
	return left
}

// sendTemplate renders t and queues the message for sending under send_rate. It returns an error if the backlog is too
// large.
func (s *session) sendTemplate(t template, values exprEnv) error {
	text, err := s.spec.render(t, values, s.httpClients.lastURLResponse())
	if err != nil {
		return newFailure(retryBackoff, "send: %w", err)
	}
	s.sendQueue = append(s.sendQueue, text)
	s.sendQueueBytes += len(text)
	if err := s.flushSends(); err != nil {
		return err
	}
	if n := len(s.sendQueue); n > maxQueuedSends+len(s.spec.Subscribe) || s.sendQueueBytes > maxQueuedBytes {
		return errSendBacklog(n)
	}
	return nil
}

func errSendBacklog(n int) error {
	return newFailure(retryBackoff, "send: %d messages are queued; raise send_rate, or reply to fewer of the server's messages", n)
}

// flushSends sends as many queued messages as send_rate allows now, in order. The rest are sent between reads, so that
// pings are still answered. During the handshake it blocks until all are sent, because the next step may depend on
// them.
func (s *session) flushSends() error {
	for len(s.sendQueue) > 0 {
		for left := s.limiter.nextDelay(); left > 0; left = s.limiter.nextDelay() {
			if s.established {
				return nil
			}
			if err := resources.Wait(s.ctx, left); err != nil {
				return err
			}
		}
		text := s.sendQueue[0]
		s.sendQueue, s.sendQueueBytes = s.sendQueue[1:], s.sendQueueBytes-len(text)
		if s.write(websocket.TextMessage, []byte(text)) != nil {
			break // the rest would fail too; the server's last messages must still be read
		}
	}
	s.sendQueue, s.sendQueueBytes = nil, 0
	return nil
}

// nextTaskDelay returns the time until nextTaskAt, or an hour if no task is pending.
func (s *session) nextTaskDelay() time.Duration {
	at := s.nextTaskAt()
	if at.IsZero() {
		return time.Hour
	}
	return max(1, time.Until(at))
}

// write writes one message. After a failure the connection is still read briefly; see recordWriteError.
func (s *session) write(kind int, data []byte) error {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	_ = s.conn.SetWriteDeadline(s.writeDeadline()) // never fails
	err := s.conn.WriteMessage(kind, data)
	if err != nil {
		s.recordWriteError("send", err)
	}
	return err
}

func (s *session) writeDeadline() time.Time {
	return time.Now().Add(time.Duration(s.spec.WriteTimeout))
}

// recordWriteError records that the connection can no longer be written to. Reading continues briefly, because a
// closing server's last message explains more than the write error.
func (s *session) recordWriteError(action string, err error) {
	if errors.Is(err, websocket.ErrCloseSent) {
		return // the connection is closing anyway
	}
	cause := newFailure(retryBackoff, "%s: %w", action, err)
	if isTimeout(err) {
		cause = newFailure(retryBackoff, "%s: the server has read nothing for %s (write_timeout)", action, time.Duration(s.spec.WriteTimeout))
	}
	s.writeFailure.CompareAndSwap(nil, cause)
	within := readAfterWriteErrorTimeout
	if s.ctx.Err() != nil {
		within = closeFrameTimeout
	}
	s.transport.limitReading(within)
}

// sendClose sends the pending acknowledgements and a close frame. The caller closes the connection afterwards.
func (s *session) sendClose(code int) {
	s.acks.awaitEmpty(s.ctx, ackGrace)
	_ = s.conn.WriteControl(websocket.CloseMessage, websocket.FormatCloseMessage(code, ""), time.Now().Add(closeWriteTimeout))
}

// abort ends the connection from an alarm, without a close frame.
func (s *session) abort(cause *failure) {
	s.cause.CompareAndSwap(nil, cause)
	_ = s.transport.Close()
}

// Values of reply.after.
const (
	afterAuto = "auto"
	afterRead = "read"
	afterSink = "sink"
)

// replyRule describes the reply to one type of message.
type replyRule struct {
	When  condition `json:"when"`
	Send  template  `json:"send"`
	After string    `json:"after" oneof:"auto read sink"`
}

// UnmarshalJSON decodes the rule with its defaults.
func (r *replyRule) UnmarshalJSON(b []byte) error {
	type fields replyRule
	r.After = afterAuto
	return resources.Decode(b, (*fields)(r))
}

// replyRules is the "reply" field of a spec.
type replyRules []replyRule

// UnmarshalJSON decodes one rule or a list of rules.
func (r *replyRules) UnmarshalJSON(b []byte) error {
	if b[0] == '[' {
		return resources.Decode(b, (*[]replyRule)(r))
	}
	*r = make(replyRules, 1)
	return (*r)[0].UnmarshalJSON(b)
}

// compileReplies validates the reply rules and marks heartbeat replies as afterRead.
func (s *spec) compileReplies() error {
	var errs []error
	for i := range s.Reply {
		r, field := &s.Reply[i], "reply"
		if len(s.Reply) > 1 {
			field = fmt.Sprintf("reply[%d]", i)
		}
		errs = append(errs, resources.WrongIf(r.When.Empty() || len(r.Send) == 0, field, "needs both when and send"),
			s.checkTemplate(field+".send", r.Send))
		if r.After == afterAuto && s.isHeartbeat(r.Send) {
			r.After = afterRead
		}
	}
	return errors.Join(errs...)
}

var (
	heartbeatWord = regexp.MustCompile(`(?i)(\b|_)(pong|heartbeat)(\b|_)`)
	ackWord       = regexp.MustCompile(`(?i:(\b|_)ack)|Ack`)
)

// isHeartbeat reports whether a reply is a sign of life rather than an acknowledgement. Only the spec's own text is
// examined, so the content of a message can't cause an early acknowledgement.
func (s *spec) isHeartbeat(reply template) bool {
	text, _ := reply.Outline()
	ping, _ := s.Ping.Message.Outline()
	return heartbeatWord.MatchString(text) ||
		!reply.Uses("data") && !ackWord.MatchString(text) && (text == ping || !reply.Uses("resume"))
}

// sendReplies applies the reply rules to the message that was just buffered.
func (s *session) sendReplies(values exprEnv, b bufferResult) error {
	for i := range s.spec.Reply {
		var err error
		switch r := &s.spec.Reply[i]; {
		case !s.evalCondition("reply.when", r.When, values):
		case r.After == afterRead, r.After == afterAuto && b.items == 0:
			err = s.sendTemplate(r.Send, values)
		case !b.incomplete:
			err = s.queueAck(r.Send, values, b.items)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// queueAck queues the acknowledgement of the message whose items were buffered last.
func (s *session) queueAck(t template, values exprEnv, items uint64) error {
	text, err := s.spec.render(t, values, s.httpClients.lastURLResponse())
	if err != nil {
		return newFailure(retryBackoff, "send: %w", err)
	}
	return s.acks.add(ack{session: s, text: text, first: s.seq + 1 - items, last: s.seq})
}

// ackGrace is how long a connection that drm is closing stays open for pending acknowledgements. It equals the time
// that sink.Buffer.Close allows the sink.
const ackGrace = 500 * time.Millisecond

// ack is a pending acknowledgement.
type ack struct {
	session     *session // on which the message arrived
	text        string
	first, last uint64 // sequence numbers of the message's items; first > last if there are none
}

// ackQueue holds acknowledgements until the sink has accepted their messages, and sends them in order. The goroutine
// that makes one due writes it, because the reader may be idle or blocked on a full buffer. Discarding one is always
// safe, because the server then resends the message. A spec without acknowledgements has a nil queue, on which all
// methods except add may be called.
type ackQueue struct {
	held context.Context // Claim.Held, which permits sending during a planned stop

	mu        sync.Mutex // held while writing, so that a server that reads slowly causes backpressure
	pending   []ack
	bytes     int
	delivered uint64        // the sink has finished with all items up to this one
	lastLost  uint64        // the highest item that will never reach the sink
	limiter   *sendLimiter  // nil without send_rate
	timer     *time.Timer   // fires when send_rate allows the next message
	emptied   chan struct{} // closed when pending becomes empty; nil if there is no waiter
}

// newAckQueue returns a queue for the rules' acknowledgements, or nil if no rule waits for the sink.
func newAckQueue(held context.Context, rules replyRules, pace *sendLimiter) *ackQueue {
	if !slices.ContainsFunc(rules, func(r replyRule) bool { return r.After != afterRead }) {
		return nil
	}
	q := &ackQueue{held: held}
	if pace != nil {
		q.limiter = &sendLimiter{Limiter: pace.Limiter}
	}
	return q
}

// add queues the acknowledgement of the newest message, which the sink may already have accepted or refused. It returns
// an error if send_rate has caused too large a backlog.
func (q *ackQueue) add(a ack) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if a.first <= q.lastLost {
		return nil
	}
	q.pending, q.bytes = append(q.pending, a), q.bytes+len(a.text)
	q.sendDue()
	s := a.session.spec
	for len(q.pending) > s.Buffer.MaxMessages*len(s.Reply)+maxQueuedSends || q.bytes > int(s.Buffer.MaxBytes)+maxQueuedBytes {
		if q.pending[0].last <= q.delivered {
			return errSendBacklog(len(q.pending))
		}
		q.popOldest() // with drop_oldest, reading continues for as long as the sink is down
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

// markLost records that the items from first to last will never reach the sink, and discards their acknowledgements.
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
		if wait := q.limiter.nextDelay(); wait > 0 {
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
