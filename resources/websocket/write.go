package websocket

import (
	"errors"
	"time"

	"github.com/gorilla/websocket"
	"golang.org/x/time/rate"

	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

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
	text, err := s.renderMessage(t, values, s.httpClients.lastURLResponse())
	if err != nil {
		return newFailure(pipeline.RetryBackoff, "send: %w", err)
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
	return newFailure(pipeline.RetryBackoff, "send: %d messages are queued; raise send_rate, or reply to fewer of the server's messages", n)
}

// flushSends sends as many queued messages as send_rate allows now, in order. runTasks sends the rest later, so that
// pings are still answered. During the handshake it blocks until all are sent, because the next step may depend on
// them.
func (s *session) flushSends() error {
	for len(s.sendQueue) > 0 {
		for left := s.limiter.nextDelay(); left > 0; left = s.limiter.nextDelay() {
			if s.established {
				return nil
			}
			if err := fence.Wait(s.ctx, left); err != nil {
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
	cause := newFailure(pipeline.RetryBackoff, "%s: %w", action, err)
	if isTimeout(err) {
		cause = newFailure(pipeline.RetryBackoff, "%s: the server has read nothing for %s (write_timeout)", action, time.Duration(s.spec.WriteTimeout))
	}
	s.writeFailure.CompareAndSwap(nil, cause)
	within := readAfterWriteErrorTimeout
	if s.ctx.Err() != nil {
		within = lastReadTimeout
	}
	s.transport.limitReading(within)
}

// sendClose sends the pending acknowledgements and a close frame. The caller closes the connection afterwards.
func (s *session) sendClose(code int) {
	s.acks.AwaitEmpty(s.ctx, timeouts.SinkFlush.Duration())
	_ = s.conn.WriteControl(websocket.CloseMessage, websocket.FormatCloseMessage(code, ""), time.Now().Add(closeWriteTimeout))
}

// abort ends the connection from an alarm, without a close frame.
func (s *session) abort(cause *failure) {
	s.cause.CompareAndSwap(nil, cause)
	_ = s.transport.Close()
}
