package websocket

import (
	"errors"
	"time"

	"github.com/gorilla/websocket"
	"golang.org/x/time/rate"

	"github.com/drm-cluster/drm/resources"
)

const (
	goodbyeTimeout = time.Second // for a close frame of ours to be written
	lastWords      = time.Second // for how long a connection is still read after a write has failed

	// What may wait for send_rate, beside the subscriptions.
	maxWaiting     = 1000
	maxWaitingSize = 4 << 20
)

// sendPace is how fast messages may be sent.
type sendPace struct {
	*rate.Limiter
	turn time.Time // of the next message that waits for it; zero: none has asked for one
}

// wait returns how long the next message has to wait. When it need not, it has used its turn.
func (p *sendPace) wait() time.Duration {
	if p == nil {
		return 0
	}
	if p.turn.IsZero() {
		p.turn = time.Now().Add(p.Reserve().Delay())
	}
	left := time.Until(p.turn)
	if left <= 0 {
		p.turn = time.Time{}
	}
	return left
}

// say sends what a template makes of the values, when send_rate allows it.
func (s *session) say(t template, values terms) error {
	text, err := s.spec.fill(t, values, s.callers.urlAnswer())
	if err != nil {
		return end(paceBackoff, "send: %w", err)
	}
	s.waiting = append(s.waiting, text)
	s.waitingSize += len(text)
	if err := s.flush(); err != nil {
		return err
	}
	if n := len(s.waiting); n > maxWaiting+len(s.spec.Subscribe) || s.waitingSize > maxWaitingSize {
		return errSendBacklog(n)
	}
	return nil
}

func errSendBacklog(n int) error {
	return end(paceBackoff, "send: %d messages wait for their turn; raise send_rate, or answer fewer of the server's messages", n)
}

// flush sends as many waiting messages as send_rate allows now, in order. The rest follows while the connection is
// read, so that pings are answered meanwhile. Only during the handshake it waits until all are sent, because the next
// step may depend on them.
func (s *session) flush() error {
	for len(s.waiting) > 0 {
		for left := s.pace.wait(); left > 0; left = s.pace.wait() {
			if s.open {
				return nil
			}
			if err := resources.Wait(s.ctx, left); err != nil {
				return err
			}
		}
		text := s.waiting[0]
		s.waiting, s.waitingSize = s.waiting[1:], s.waitingSize-len(text)
		if s.write(websocket.TextMessage, []byte(text)) != nil {
			break // the rest would fail alike; what the other side said is still to be read
		}
	}
	s.waiting, s.waitingSize = nil, 0
	return nil
}

// untilTask is the time until there is something to do even if nothing comes; an hour if there never is.
func (s *session) untilTask() time.Duration {
	at := s.nextTask()
	if at.IsZero() {
		return time.Hour
	}
	return max(1, time.Until(at))
}

// write writes one message. When that fails the connection is over, but not yet read to its end: see broke.
func (s *session) write(kind int, data []byte) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	_ = s.conn.SetWriteDeadline(s.writeDeadline()) // never fails
	err := s.conn.WriteMessage(kind, data)
	if err != nil {
		s.broke("send", err)
	}
	return err
}

func (s *session) writeDeadline() time.Time {
	return time.Now().Add(time.Duration(s.spec.WriteTimeout))
}

// broke records that nothing can be written any more. The connection is read on for a moment: a server that closes says
// why in its last message, which tells more than our failed write.
func (s *session) broke(doing string, err error) {
	if errors.Is(err, websocket.ErrCloseSent) {
		return // the connection is ending as it is
	}
	why := end(paceBackoff, "%s: %w", doing, err)
	if isTimeout(err) {
		why = end(paceBackoff, "%s: the server has taken nothing for %s (write_timeout)", doing, time.Duration(s.spec.WriteTimeout))
	}
	s.broken.CompareAndSwap(nil, why)
	within := lastWords
	if s.ctx.Err() != nil {
		within = farewellTimeout
	}
	s.link.finish(within)
}

// hangUp sends pending acknowledgements and a close frame; the connection is closed right after.
func (s *session) hangUp(code int) {
	s.acks.awaitEmpty(s.ctx, ackGrace)
	_ = s.conn.WriteControl(websocket.CloseMessage, websocket.FormatCloseMessage(code, ""), time.Now().Add(goodbyeTimeout))
}

// fail ends the connection from an alarm.
func (s *session) fail(why *ended) {
	s.cause.CompareAndSwap(nil, why)
	_ = s.link.Close()
}
