package websocket

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/times"
	"github.com/drm-cluster/drm/resources"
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

// begin does all that comes before a connection counts as made: the handshake, then the subscriptions or what resumes
// them.
func (s *session) begin() error {
	resumes := s.memory.resumes(s.spec) // before the handshake, in which something may be captured
	var greeting any
	for i := range s.spec.Handshake {
		step := &s.spec.Handshake[i]
		var err error
		if step.Expect.Empty() {
			err = s.say(step.Send, terms{Data: greeting, Resume: s.memory.values()})
		} else {
			greeting, err = s.await(i, step)
		}
		if err != nil {
			return err
		}
	}
	if s.spec.Keepalive != nil || slices.ContainsFunc(s.spec.Subscribe, func(t template) bool { return t.Uses("data") }) {
		s.greeting = greeting
	}
	if resumes && len(s.spec.Resume.Send) > 0 {
		err := s.say(s.spec.Resume.Send, terms{Resume: s.memory.values()})
		s.open, s.resumed = true, true
		return err
	}
	if !resumes {
		if err := s.request(greeting); err != nil {
			return err
		}
	}
	s.open, s.resumed = true, resumes
	return s.subscribe()
}

// request makes the subscriptions that the service takes by HTTP. That there is one already is no fault.
func (s *session) request(greeting any) error {
	for i := range s.spec.Requests {
		_, why := s.ask(fmt.Sprintf("subscribe_http[%d]", i), &s.spec.Requests[i].call, s.callers.subs[i], terms{Data: greeting, Resume: s.memory.values()})
		if why != nil && why.status != http.StatusConflict {
			return why
		}
	}
	return nil
}

// subscribe sends the messages that the spec says, in order.
func (s *session) subscribe() error {
	for _, text := range s.spec.Subscribe {
		if err := s.say(text, terms{Data: s.greeting, Resume: s.memory.values()}); err != nil {
			return err
		}
	}
	return nil
}

// await reads until the message comes that a step of the handshake expects, and returns it. The sink gets the messages
// before it, and the items that come with it.
func (s *session) await(i int, step *step) (any, error) {
	limit := time.Duration(step.Timeout)
	s.until = time.Now().Add(limit)
	defer func() { s.until = time.Time{} }()
	var doubt error
	var verdict tokenVerdict // if the step fails
	for {
		m, values, err := s.read()
		if isTimeout(err) && s.broken.Load() == nil {
			why := end(paceBackoff, "handshake[%d]: nothing that it expects has come within %s", i, limit)
			if doubt != nil {
				why.err = fmt.Errorf("%w; its expression failed: %w", why.err, doubt)
			}
			return nil, why.withVerdict(tokenSuspect)
		}
		if err != nil {
			return nil, s.why(err).withVerdict(verdict)
		}
		if m.alive {
			if err := s.take(m, values); err != nil {
				return nil, err
			}
			continue
		}
		verdict = tokenSuspect // an unexpected message before a close may be a refusal
		if !step.Fatal.Empty() {
			if fatal, err := step.Fatal.Eval(values); err == nil && fatal {
				return nil, end(paceNever, "handshake[%d]: the server has sent what its fatal speaks of; see secrets, headers and auth%s", i, resources.Said(m.data))
			}
		}
		expected, err := step.Expect.Eval(values)
		if err != nil {
			doubt = err
		}
		if expected && !step.Deliver {
			m.expectedBy = step
		}
		if err := s.take(m, values); err != nil {
			return nil, err
		}
		if expected {
			return values.Data, nil
		}
	}
}

// take buffers a message for the sink, captures from it, replies to it, and follows control.
func (s *session) take(m received, values terms) error {
	b, err := s.pass(m, values)
	if err != nil || !s.listens {
		return err
	}
	s.setInterval(values)
	if s.memory.capture(values, s.seq) {
		values.Resume = s.memory.values()
		if s.resumed {
			s.gap = nil // the session is resumed, so nothing is missing
		}
	}
	if err := s.sendReplies(values, b); err != nil {
		return err
	}
	for i, c := range s.spec.Control {
		if s.holds(fmt.Sprintf("control[%d].when", i), c.When, values) {
			if err := s.obey(i, c.Do, m); err != nil {
				return err
			}
		}
	}
	return nil
}

// holds tells whether a condition is true. A failing expression most likely meets another sort of message, so it is
// logged once a connection.
func (s *session) holds(field string, x condition, values terms) bool {
	so, err := x.Eval(values)
	if err != nil {
		s.doubt(fmt.Errorf("evaluate %s: %w", field, err))
	}
	return so
}

// doubt logs that an expression fails, once a connection.
func (s *session) doubt(err error) {
	if !s.doubted {
		s.doubted = true
		s.logAt(slog.LevelWarn, "an expression fails; no other is told of on this connection", "err", err)
	}
}

// obey does what control says for a message. An error ends the connection.
func (s *session) obey(i int, do string, m received) error {
	switch do {
	case doResubscribe:
		s.repeatLater(fmt.Sprintf("control[%d]", i), m.data)
		return nil
	case doFatal:
		return end(paceNever, "control[%d]: the server has sent what it calls fatal%s", i, resources.Said(m.data))
	case doNewToken:
		s.hangUp(s.spec.CloseOnHandover)
		return end(paceBackoff, "control[%d]: the server has rejected the token%s", i, resources.Said(m.data)).withVerdict(tokenRejected)
	case doNewSession:
		s.memory.forget()
		s.hangUp(websocket.CloseNormalClosure)
		return end(paceBackoff, "control[%d]: the server has ended the session%s", i, resources.Said(m.data)).withVerdict(tokenRejected)
	}
	if s.canMove() {
		why := end(paceNow, "control[%d]: the server has asked to connect elsewhere", i)
		why.moves = true
		return why
	}
	s.hangUp(s.spec.CloseOnHandover)
	why := end(paceBackoff, "control[%d]: the server has asked to connect again", i)
	if authWords.Match(m.data) {
		why.token = tokenSuspect
	}
	return why
}

// missed notes, after a connection, since when messages may be missing. While we read nothing, because the buffer was
// full, the server may have been gone for long.
func (h *heldSocket) missed(s *session, why *ended) {
	h.memory.lost()
	if h.gap != nil {
		return // the last gap goes on: nothing has shown that the session was resumed
	}
	h.gap = &resources.Gap{From: times.Later(s.since, s.link.level), Reason: why.Error()}
	if why.state == resources.StateSilent {
		h.gap.From = s.heard
	}
}

// When a node opens thousands of connections, those that are not open yet go first: they still miss messages. So only
// some gaps are told at once, and the others with the next message, or a little later.
const (
	gapsAtOnce = 10 // a second
	gapWait    = time.Second
)

// tellGap tells the sink that something may have been missed until now.
func (s *session) tellGap() {
	gap := *s.gap
	gap.To = time.Now()
	s.seq++ // it has a number as messages do
	if s.gapsTold.Allow() {
		s.buffer.Note(gap)
	} else {
		s.buffer.NoteWithin(gap, gapWait)
	}
	s.gap = nil
}

// Some servers ask a client to connect to another url, and continue the session there only while the old connection is
// open. So the old one stays open until the server has greeted us on the new one, and what still comes on it is handed
// on first.

const (
	greeting = 10 * time.Second       // for how long the first message on the new connection is waited for
	lastPart = 500 * time.Millisecond // for how long nothing may come on the old one before it is closed
)

// canMove tells whether the next connection may be made while this one is open.
func (s *session) canMove() bool {
	r := s.spec.Resume
	return r != nil && len(r.URL) > 0 && len(s.memory.values()) > 0 && s.spec.ConnectLimit.MaxConnections == 0
}

// arrive ends the connection that this one replaces, if there is one.
func (h *heldSocket) arrive(s *session) {
	old := h.leaving
	if old == nil {
		return
	}
	h.leaving = nil
	defer old.close()
	if !s.greeted() {
		return // listen finds out what is wrong
	}
	defer h.acks.awaitEmpty(h.ctx, ackGrace)
	old.link.finish(greeting)
	old.stream.brief = lastPart
	for quiet := 0; quiet < 2; { // on a busy machine one of them says little
		m, values, err := old.read()
		if errors.Is(err, errQuiet) {
			quiet++
			continue
		}
		if err != nil {
			return
		}
		quiet = 0
		if b, err := old.pass(m, values); err != nil || old.sendReplies(values, b) != nil {
			return
		}
	}
}

// greeted waits for the server to say something. It may have come along with the answer to the handshake.
func (s *session) greeted() bool {
	return s.stream.frames.begun || s.link.SetReadDeadline(time.Now().Add(greeting)) == nil && s.link.idle() == nil
}

// strand closes an old connection that was not replaced, and notes since when messages may be missing.
func (h *heldSocket) strand(why *ended) {
	if old := h.leaving; old != nil {
		h.leaving = nil
		old.close()
		h.missed(old, why)
	}
}

// repeats are subscriptions that control sends again, after pauses like those between connections. Else a server that
// refuses one would be asked as fast as it answers, and might ban us.
type repeats struct {
	pauses resources.Pauses
	last   time.Time // when they were sent
	due    time.Time // when they are to be sent again; zero: they are not
	calm   time.Time // when they count as accepted if the server doesn't object until then; zero: they do already
}

// next is when there is something to do about them; zero: never.
func (r *repeats) next() time.Time {
	switch {
	case r == nil:
		return time.Time{}
	case r.due.IsZero():
		return r.calm
	}
	return r.due
}

// repeatLater schedules the subscriptions to be sent again, and shows why.
func (s *session) repeatLater(field string, said []byte) {
	if s.repeats == nil {
		s.repeats = &repeats{pauses: s.spec.Reconnect.Pauses(0), last: s.since}
	}
	r := s.repeats
	if !r.due.IsZero() {
		return // this is another answer to the same
	}
	now := time.Now()
	r.due = now.Add(r.pauses.Next(now.Sub(r.last)))
	why := fmt.Errorf("%s: the subscriptions are to be sent again%s", field, resources.Said(said))
	s.buffer.Show(cluster.Condition{State: resources.StateConnected, Err: why, Attempts: r.pauses.Failures, NextTry: r.due})
}

// repeat sends the subscriptions when it is time, and clears the status when the server has accepted them.
func (s *session) repeat() error {
	r := s.repeats
	switch {
	case r.next().IsZero() || time.Now().Before(r.next()):
		return nil
	case r.due.IsZero():
		r.calm = time.Time{}
		s.buffer.Show(cluster.Condition{State: resources.StateConnected})
		return nil
	}
	now := time.Now()
	r.due, r.last = time.Time{}, now
	r.calm = times.Later(now.Add(r.pauses.Ceiling()), now.Add(5*time.Second))
	return s.subscribe()
}
