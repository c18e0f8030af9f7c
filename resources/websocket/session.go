package websocket

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gorilla/websocket"
)

// session is one open connection. The steps of its run read, answer, and follow control. Alarms ping and renew.
// Callers of Runner.Send write.
type session struct {
	*heldSocket
	link    *link
	stream  *stream
	conn    *websocket.Conn
	since   time.Time // when it was opened
	heard   time.Time // when the last part of a message came in
	asked   time.Time // since when we wait for the next message: waiting for the sink doesn't count
	until   time.Time // when the present step of the handshake must be over; zero after the handshake
	open    bool      // the handshake is over, so messages may wait for send_rate while we read
	resumed bool      // the server was asked to resume a session
	listens bool      // messages are read for expressions
	doubted bool      // it was logged that an expression fails
	usual   int       // bytes of the last message, within bounds: a guess for the next

	greeting any          // the last message of the handshake, if subscriptions or keepalive_http may need it
	every    atomic.Int64 // between two pings, as the server has asked; 0: as the spec says

	repeats     *repeats // nil: there never were any
	waiting     []string // messages to send when send_rate allows
	waitingSize int      // bytes of them

	leave          func()                // gives up its place among those of its group
	pings, renewal *alarm                // nil: there are none
	keepalive      *keepalive            // nil without keepalive_http
	cause          atomic.Pointer[ended] // why an alarm ended it
	broken         atomic.Pointer[ended] // why nothing can be written any more

	writing sync.Mutex // messages and pings; other control frames go in between
}

func (h *heldSocket) newSession(conn *websocket.Conn, r *stream) *session {
	now := time.Now()
	s := &session{heldSocket: h, conn: conn, link: r.link, stream: r, since: now, heard: now, asked: now, listens: h.spec.listens()}
	s.link.await = func() error { return s.link.SetReadDeadline(s.due()) }
	if h.spec.Resume == nil { // with resume, messages that are too big are skipped instead
		conn.SetReadLimit(int64(h.spec.MaxMessageSize))
	}
	conn.EnableWriteCompression(false) // what we send is small, and a compressor takes 1 MiB
	conn.SetPingHandler(s.pinged)
	return s
}

// setAlarms starts to ping, and to count down to the renewal.
func (s *session) setAlarms() {
	if s.spec.Ping.Type != pingNone {
		s.pings = setAlarm(s.untilPing(), s.ping)
	}
	if s.spec.Keepalive != nil {
		s.keepalive = s.startKeepalive()
	}
	if s.spec.MaxLifetime > 0 {
		s.renewal = setAlarm(s.lifetime(), s.renew)
	}
}

// close ends the connection and everything that was started for it.
func (s *session) close() {
	s.live.CompareAndSwap(s, nil)
	if s.link.inGrace() {
		s.link.release() // sends the close frame
	}
	_ = s.link.Close() // first, so that an alarm that writes ends; it may have been closed before
	s.acks.discardIf(func(a ack) bool { return a.session == s })
	s.pings.stop()
	s.renewal.stop()
	s.keepalive.stop()
	s.link.release()
	if s.leave != nil {
		s.leave()
	}
}

// over closes an open connection and returns why it ended.
func (s *session) over(err error) *ended {
	why := s.why(err)
	if why.moves {
		s.leaving = s
		return why
	}
	if !s.link.inGrace() { // otherwise heldSocket.end closes it, after the buffer
		s.close()
	}
	s.missed(s, why)
	why.worked = time.Since(s.since)
	return why
}

// listen reads messages, and sends what send_rate allows, until no more have come. Then it sets a deadline: for the
// next byte, or for the next message to send. It never sends in the middle of a message that comes in slow parts.
// Only after a message is another waited for: thousands that have got a pong would each keep a stack and a buffer.
func (s *session) listen() error {
	for wait := noTime; ; wait = moment {
		if err := errors.Join(s.repeat(), s.flush()); err != nil {
			return err
		}
		if s.gap != nil && !s.resumed && len(s.waiting) == 0 && s.broken.Load() == nil {
			s.tellGap()
		}
		s.stream.brief = min(wait, s.untilTask())
		m, values, err := s.read()
		if errors.Is(err, errQuiet) {
			return s.rest()
		}
		if err != nil {
			return err
		}
		if err := s.take(m, values); err != nil {
			return err
		}
		if !m.alive {
			s.asked = time.Now()
		}
	}
}
