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
	*socket
	transport       *fencedConn
	reader          *idleConn
	conn            *websocket.Conn
	openedAt        time.Time // when it was opened
	heardAt         time.Time // when the last part of a message came in
	waitingSince    time.Time // since when we wait for the next message: waiting for the sink doesn't count
	stepDeadline    time.Time // when the present step of the handshake must be over; zero after the handshake
	established     bool      // the handshake is over, so messages may wait for send_rate while we read
	resumed         bool      // the server was asked to resume a session
	parses          bool      // messages are read for expressions
	exprErrorLogged bool      // it was logged that an expression fails
	sizeHint        int       // bytes of the last message, within bounds: a guess for the next

	greeting       any          // the last message of the handshake, if subscriptions or keepalive_http may need it
	serverInterval atomic.Int64 // between two pings, as the server has asked; 0: as the spec says

	resub          *resubscribeState // nil: there never were any
	sendQueue      []string          // messages to send when send_rate allows
	sendQueueBytes int               // bytes of them

	releaseLimit   func()                  // gives up its place among those of its group
	pings, renewal *alarm                  // nil: there are none
	keepalive      *keepalive              // nil without keepalive_http
	cause          atomic.Pointer[failure] // why an alarm ended it
	writeFailure   atomic.Pointer[failure] // why nothing can be written any more

	writeMu sync.Mutex // messages and pings; other control frames go in between
}

func (h *socket) newSession(conn *websocket.Conn, r *idleConn) *session {
	now := time.Now()
	s := &session{socket: h, conn: conn, transport: r.transport, reader: r, openedAt: now, heardAt: now, waitingSince: now, parses: h.spec.needsParsing()}
	s.transport.setDeadline = func() error { return s.transport.SetReadDeadline(s.readDeadline()) }
	if h.spec.Resume == nil { // with resume, messages that are too big are skipped instead
		conn.SetReadLimit(int64(h.spec.MaxMessageSize))
	}
	conn.EnableWriteCompression(false) // what we send is small, and a compressor takes 1 MiB
	conn.SetPingHandler(s.handlePing)
	return s
}

// startAlarms starts to ping, and to count down to the renewal.
func (s *session) startAlarms() {
	if s.spec.Ping.Type != pingNone {
		s.pings = startAlarm(s.nextPingDelay(), s.sendPing)
	}
	if s.spec.Keepalive != nil {
		s.keepalive = s.startKeepalive()
	}
	if s.spec.MaxLifetime > 0 {
		s.renewal = startAlarm(s.jitteredLifetime(), s.renew)
	}
}

// close ends the connection and everything that was started for it.
func (s *session) close() {
	s.live.CompareAndSwap(s, nil)
	if s.transport.inGrace() {
		s.transport.release() // sends the close frame
	}
	_ = s.transport.Close() // first, so that an alarm that writes ends; it may have been closed before
	s.acks.discardIf(func(a ack) bool { return a.session == s })
	s.pings.stop()
	s.renewal.stop()
	s.keepalive.stop()
	s.transport.release()
	if s.releaseLimit != nil {
		s.releaseLimit()
	}
}

// finish closes an open connection and returns why it ended.
func (s *session) finish(err error) *failure {
	cause := s.classifyError(err)
	if cause.keepOpen {
		s.oldSession = s
		return cause
	}
	if !s.transport.inGrace() { // otherwise heldSocket.end closes it, after the buffer
		s.close()
	}
	s.openGap(s, cause)
	cause.uptime = time.Since(s.openedAt)
	return cause
}

// readAvailable reads messages, and sends what send_rate allows, until no more have come. Then it sets a deadline: for the
// next byte, or for the next message to send. It never sends in the middle of a message that comes in slow parts.
// Only after a message is another waited for: thousands that have got a pong would each keep a stack and a buffer.
func (s *session) readAvailable() error {
	for timeout := noWait; ; timeout = idleDelay {
		if err := errors.Join(s.resubscribeIfDue(), s.flushSends()); err != nil {
			return err
		}
		if s.gap != nil && !s.resumed && len(s.sendQueue) == 0 && s.writeFailure.Load() == nil {
			s.reportGap()
		}
		s.reader.pollTimeout = min(timeout, s.nextTaskDelay())
		m, values, err := s.readMessage()
		if errors.Is(err, errIdle) {
			return s.prepareIdle()
		}
		if err != nil {
			return err
		}
		if err := s.handleMessage(m, values); err != nil {
			return err
		}
		if !m.isPong {
			s.waitingSince = time.Now()
		}
	}
}

// establish does all that comes before a connection counts as made: the handshake, then the subscriptions or what resumes
// them.
func (s *session) establish() error {
	resuming := s.resume.willResume(s.spec) // before the handshake, in which something may be captured
	var greeting any
	for i := range s.spec.Handshake {
		step := &s.spec.Handshake[i]
		var err error
		if step.Expect.Empty() {
			err = s.sendTemplate(step.Send, exprEnv{Data: greeting, Resume: s.resume.values()})
		} else {
			greeting, err = s.awaitStep(i, step)
		}
		if err != nil {
			return err
		}
	}
	if s.spec.Keepalive != nil || slices.ContainsFunc(s.spec.Subscribe, func(t template) bool { return t.Uses("data") }) {
		s.greeting = greeting
	}
	if resuming && len(s.spec.Resume.Send) > 0 {
		err := s.sendTemplate(s.spec.Resume.Send, exprEnv{Resume: s.resume.values()})
		s.established, s.resumed = true, true
		return err
	}
	if !resuming {
		if err := s.subscribeHTTP(greeting); err != nil {
			return err
		}
	}
	s.established, s.resumed = true, resuming
	return s.subscribe()
}

// subscribeHTTP makes the subscriptions that the service takes by HTTP. That there is one already is no fault.
func (s *session) subscribeHTTP(greeting any) error {
	for i := range s.spec.Requests {
		_, cause := s.callWhileConnecting(fmt.Sprintf("subscribe_http[%d]", i), &s.spec.Requests[i].httpCall, s.httpClients.subscribe[i], exprEnv{Data: greeting, Resume: s.resume.values()})
		if cause != nil && cause.status != http.StatusConflict {
			return cause
		}
	}
	return nil
}

// subscribe sends the messages that the spec says, in order.
func (s *session) subscribe() error {
	for _, text := range s.spec.Subscribe {
		if err := s.sendTemplate(text, exprEnv{Data: s.greeting, Resume: s.resume.values()}); err != nil {
			return err
		}
	}
	return nil
}

// awaitStep reads until the message comes that a step of the handshake expects, and returns it. The sink gets the messages
// before it, and the items that come with it.
func (s *session) awaitStep(i int, step *handshakeStep) (any, error) {
	timeout := time.Duration(step.Timeout)
	s.stepDeadline = time.Now().Add(timeout)
	defer func() { s.stepDeadline = time.Time{} }()
	var exprErr error
	var verdict tokenVerdict // if the step fails
	for {
		m, values, err := s.readMessage()
		if isTimeout(err) && s.writeFailure.Load() == nil {
			cause := newFailure(retryBackoff, "handshake[%d]: nothing that it expects has come within %s", i, timeout)
			if exprErr != nil {
				cause.err = fmt.Errorf("%w; its expression failed: %w", cause.err, exprErr)
			}
			return nil, cause.withVerdict(tokenSuspect)
		}
		if err != nil {
			return nil, s.classifyError(err).withVerdict(verdict)
		}
		if m.isPong {
			if err := s.handleMessage(m, values); err != nil {
				return nil, err
			}
			continue
		}
		verdict = tokenSuspect // an unexpected message before a close may be a refusal
		if !step.Fatal.Empty() {
			if fatal, err := step.Fatal.Eval(values); err == nil && fatal {
				return nil, newFailure(retryNever, "handshake[%d]: the server has sent what its fatal speaks of; see secrets, headers and auth%s", i, resources.Said(m.data))
			}
		}
		expected, err := step.Expect.Eval(values)
		if err != nil {
			exprErr = err
		}
		if expected && !step.Deliver {
			m.expectedBy = step
		}
		if err := s.handleMessage(m, values); err != nil {
			return nil, err
		}
		if expected {
			return values.Data, nil
		}
	}
}

// handleMessage buffers a message for the sink, captures from it, replies to it, and follows control.
func (s *session) handleMessage(m received, values exprEnv) error {
	b, err := s.bufferMessage(m, values)
	if err != nil || !s.parses {
		return err
	}
	s.updatePingInterval(values)
	if s.resume.capture(values, s.seq) {
		values.Resume = s.resume.values()
		if s.resumed {
			s.gap = nil // the session is resumed, so nothing is missing
		}
	}
	if err := s.sendReplies(values, b); err != nil {
		return err
	}
	for i, c := range s.spec.Control {
		if s.evalCondition(fmt.Sprintf("control[%d].when", i), c.When, values) {
			if err := s.applyControl(i, c.Do, m); err != nil {
				return err
			}
		}
	}
	return nil
}

// evalCondition tells whether a condition is true. A failing expression most likely meets another sort of message, so it is
// logged once a connection.
func (s *session) evalCondition(field string, x condition, values exprEnv) bool {
	result, err := x.Eval(values)
	if err != nil {
		s.logExprError(fmt.Errorf("evaluate %s: %w", field, err))
	}
	return result
}

// logExprError logs that an expression fails, once a connection.
func (s *session) logExprError(err error) {
	if !s.exprErrorLogged {
		s.exprErrorLogged = true
		s.logAt(slog.LevelWarn, "an expression fails; no other is told of on this connection", "err", err)
	}
}

// applyControl does what control says for a message. An error ends the connection.
func (s *session) applyControl(i int, do string, m received) error {
	switch do {
	case doResubscribe:
		s.scheduleResubscribe(fmt.Sprintf("control[%d]", i), m.data)
		return nil
	case doFatal:
		return newFailure(retryNever, "control[%d]: the server has sent what it calls fatal%s", i, resources.Said(m.data))
	case doNewToken:
		s.sendClose(s.spec.CloseOnHandover)
		return newFailure(retryBackoff, "control[%d]: the server has rejected the token%s", i, resources.Said(m.data)).withVerdict(tokenRejected)
	case doNewSession:
		s.resume.reset()
		s.sendClose(websocket.CloseNormalClosure)
		return newFailure(retryBackoff, "control[%d]: the server has ended the session%s", i, resources.Said(m.data)).withVerdict(tokenRejected)
	}
	if s.canOverlap() {
		cause := newFailure(retryNow, "control[%d]: the server has asked to connect elsewhere", i)
		cause.keepOpen = true
		return cause
	}
	s.sendClose(s.spec.CloseOnHandover)
	cause := newFailure(retryBackoff, "control[%d]: the server has asked to connect again", i)
	if authWords.Match(m.data) {
		cause.token = tokenSuspect
	}
	return cause
}

// openGap notes, after a connection, since when messages may be missing. While we read nothing, because the buffer was
// full, the server may have been gone for long.
func (h *socket) openGap(s *session, cause *failure) {
	h.resume.markDisconnected()
	if h.gap != nil {
		return // the last gap goes on: nothing has shown that the session was resumed
	}
	h.gap = &resources.Gap{From: times.Later(s.openedAt, s.transport.caughtUpAt), Reason: cause.Error()}
	if cause.state == resources.StateSilent {
		h.gap.From = s.heardAt
	}
}

// When a node opens thousands of connections, those that are not open yet go first: they still miss messages. So only
// some gaps are told at once, and the others with the next message, or a little later.
const (
	immediateGapRate = 10 // a second
	gapDelay         = time.Second
)

// reportGap tells the sink that something may have been missed until now.
func (s *session) reportGap() {
	gap := *s.gap
	gap.To = time.Now()
	s.seq++ // it has a number as messages do
	if s.gapLimiter.Allow() {
		s.buffer.Note(gap)
	} else {
		s.buffer.NoteWithin(gap, gapDelay)
	}
	s.gap = nil
}

// Some servers ask a client to connect to another url, and continue the session there only while the old connection is
// open. So the old one stays open until the server has greeted us on the new one, and what still comes on it is handed
// on first.

const (
	greetingTimeout     = 10 * time.Second       // for how long the first message on the new connection is waited for
	oldConnQuietTimeout = 500 * time.Millisecond // for how long nothing may come on the old one before it is closed
)

// canOverlap tells whether the next connection may be made while this one is open.
func (s *session) canOverlap() bool {
	r := s.spec.Resume
	return r != nil && len(r.URL) > 0 && len(s.resume.values()) > 0 && s.spec.ConnectLimit.MaxConnections == 0
}

// finishReplacement ends the connection that this one replaces, if there is one.
func (h *socket) finishReplacement(s *session) {
	old := h.oldSession
	if old == nil {
		return
	}
	h.oldSession = nil
	defer old.close()
	if !s.awaitGreeting() {
		return // listen finds out what is wrong
	}
	defer h.acks.awaitEmpty(h.ctx, ackGrace)
	old.transport.limitReading(greetingTimeout)
	old.reader.pollTimeout = oldConnQuietTimeout
	for quiet := 0; quiet < 2; { // on a busy machine one of them says little
		m, values, err := old.readMessage()
		if errors.Is(err, errIdle) {
			quiet++
			continue
		}
		if err != nil {
			return
		}
		quiet = 0
		if b, err := old.bufferMessage(m, values); err != nil || old.sendReplies(values, b) != nil {
			return
		}
	}
}

// awaitGreeting waits for the server to say something. It may have come along with the answer to the handshake.
func (s *session) awaitGreeting() bool {
	return s.reader.frames.begun || s.transport.SetReadDeadline(time.Now().Add(greetingTimeout)) == nil && s.transport.awaitByte() == nil
}

// closeOldConn closes an old connection that was not replaced, and notes since when messages may be missing.
func (h *socket) closeOldConn(cause *failure) {
	if old := h.oldSession; old != nil {
		h.oldSession = nil
		old.close()
		h.openGap(old, cause)
	}
}

// resubscribeState are subscriptions that control sends again, after pauses like those between connections. Else a server that
// refuses one would be asked as fast as it answers, and might ban us.
type resubscribeState struct {
	backoff    resources.Pauses
	sentAt     time.Time // when they were sent
	dueAt      time.Time // when they are to be sent again; zero: they are not
	acceptedAt time.Time // when they count as accepted if the server doesn't object until then; zero: they do already
}

// nextAt is when there is something to do about them; zero: never.
func (r *resubscribeState) nextAt() time.Time {
	switch {
	case r == nil:
		return time.Time{}
	case r.dueAt.IsZero():
		return r.acceptedAt
	}
	return r.dueAt
}

// scheduleResubscribe schedules the subscriptions to be sent again, and shows why.
func (s *session) scheduleResubscribe(field string, message []byte) {
	if s.resub == nil {
		s.resub = &resubscribeState{backoff: s.spec.Reconnect.Pauses(0), sentAt: s.openedAt}
	}
	r := s.resub
	if !r.dueAt.IsZero() {
		return // this is another answer to the same
	}
	now := time.Now()
	r.dueAt = now.Add(r.backoff.Next(now.Sub(r.sentAt)))
	cause := fmt.Errorf("%s: the subscriptions are to be sent again%s", field, resources.Said(message))
	s.buffer.Show(cluster.Condition{State: resources.StateConnected, Err: cause, Attempts: r.backoff.Failures, NextTry: r.dueAt})
}

// resubscribeIfDue sends the subscriptions when it is time, and clears the status when the server has accepted them.
func (s *session) resubscribeIfDue() error {
	r := s.resub
	switch {
	case r.nextAt().IsZero() || time.Now().Before(r.nextAt()):
		return nil
	case r.dueAt.IsZero():
		r.acceptedAt = time.Time{}
		s.buffer.Show(cluster.Condition{State: resources.StateConnected})
		return nil
	}
	now := time.Now()
	r.dueAt, r.sentAt = time.Time{}, now
	r.acceptedAt = times.Later(now.Add(r.backoff.Ceiling()), now.Add(5*time.Second))
	return s.subscribe()
}
