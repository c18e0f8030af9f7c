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
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/resources"
)

// session is one open connection. The run's steps read messages, reply, and apply control rules. Alarms send pings and
// renew the connection. Callers of Runner.Send write concurrently.
type session struct {
	*socket
	transport       *fencedConn
	reader          *idleConn
	conn            *websocket.Conn
	openedAt        time.Time
	heardAt         time.Time // when the last part of a data message arrived
	waitingSince    time.Time // start of the wait for the next message, excluding time blocked on the sink
	stepDeadline    time.Time // deadline of the current handshake step; zero after the handshake
	established     bool      // the handshake is done, so sends wait for send_rate without blocking reads
	resumed         bool      // the server was asked to resume a session
	parses          bool      // cached result of spec.needsParsing
	exprErrorLogged bool      // an expression error was logged on this connection
	sizeHint        int       // clamped size of the last message, to size the next buffer

	greeting       any          // the last message of the handshake, if subscriptions or keepalive_http may need it
	serverInterval atomic.Int64 // ping interval requested by the server; 0 means ping.interval

	resub          *resubscribeState // nil until the first resubscription
	sendQueue      []string          // messages waiting for send_rate
	sendQueueBytes int               // total size of sendQueue

	releaseLimit   func()                  // releases the connection's share of the connect_limit
	pings, renewal *alarm                  // nil if not configured
	keepalive      *keepalive              // nil without keepalive_http
	cause          atomic.Pointer[failure] // set if an alarm ended the connection
	writeFailure   atomic.Pointer[failure] // set by the first failed write

	writeMu sync.Mutex // serializes messages and pings; other control frames may interleave
}

// newSession returns the session for a connection whose WebSocket handshake is complete.
func (sock *socket) newSession(conn *websocket.Conn, r *idleConn) *session {
	now := time.Now()
	s := &session{socket: sock, conn: conn, transport: r.transport, reader: r, openedAt: now, heardAt: now, waitingSince: now, parses: sock.spec.needsParsing()}
	s.transport.setDeadline = func() error { return s.transport.SetReadDeadline(s.readDeadline()) }
	if sock.spec.Resume == nil { // with resume, oversized messages are skipped instead
		conn.SetReadLimit(int64(sock.spec.MaxMessageSize))
	}
	conn.EnableWriteCompression(false) // outgoing messages are small, and a compressor costs 1 MiB
	conn.SetPingHandler(s.handlePing)
	return s
}

// startAlarms starts the pings, keepalive_http and the max_lifetime timer, as far as they are configured.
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

// close closes the connection, stops its alarms and releases its connect_limit share.
func (s *session) close() {
	s.live.CompareAndSwap(s, nil)
	if s.transport.inGrace() {
		s.transport.release() // sends the close frame
	}
	_ = s.transport.Close() // first, to unblock an alarm that is writing; may be closed already
	s.acks.discardIf(func(a ack) bool { return a.session == s })
	s.pings.stop()
	s.renewal.stop()
	s.keepalive.stop()
	s.transport.release()
	if s.releaseLimit != nil {
		s.releaseLimit()
	}
}

// finish ends the session after the read error err and returns the failure. It closes the connection and opens a gap,
// unless the connection stays open for its replacement.
func (s *session) finish(err error) *failure {
	cause := s.classifyError(err)
	if cause.keepOpen {
		s.oldSession = s
		return cause
	}
	if !s.transport.inGrace() { // otherwise socket.shutdown closes it, after the buffer
		s.close()
	}
	s.openGap(s, cause)
	cause.uptime = time.Since(s.openedAt)
	return cause
}

// readAvailable handles messages, and sends what send_rate allows, until no more messages arrive. It then prepares the
// idle wait. It never sends while a message is only partly received. It polls for further data only after a real
// message, because thousands of connections that received just a pong would each keep a stack and a buffer.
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

// establish runs the spec's handshake steps and then subscribes or resumes. The connection counts as connected
// afterwards.
func (s *session) establish() error {
	resuming := s.resume.willResume(s.spec) // evaluate now, because the handshake may capture values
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

// subscribeHTTP makes the subscribe_http requests. A 409, meaning that the subscription exists, is not an error.
func (s *session) subscribeHTTP(greeting any) error {
	for i := range s.spec.Requests {
		_, cause := s.callWhileConnecting(fmt.Sprintf("subscribe_http[%d]", i), &s.spec.Requests[i].httpCall, s.httpClients.subscribe[i], exprEnv{Data: greeting, Resume: s.resume.values()})
		if cause != nil && cause.status != http.StatusConflict {
			return cause
		}
	}
	return nil
}

// subscribe sends the spec's subscribe messages in order.
func (s *session) subscribe() error {
	for _, text := range s.spec.Subscribe {
		if err := s.sendTemplate(text, exprEnv{Data: s.greeting, Resume: s.resume.values()}); err != nil {
			return err
		}
	}
	return nil
}

// awaitStep reads until a message matches the step's expect, and returns its data. Earlier messages, and other items in
// the matching message, go to the sink.
func (s *session) awaitStep(i int, step *handshakeStep) (any, error) {
	timeout := time.Duration(step.Timeout)
	s.stepDeadline = time.Now().Add(timeout)
	defer func() { s.stepDeadline = time.Time{} }()
	var exprErr error
	var verdict tokenVerdict // applies if the step fails
	for {
		m, values, err := s.readMessage()
		if isTimeout(err) && s.writeFailure.Load() == nil {
			cause := newFailure(retryBackoff, "handshake[%d]: the expected message did not arrive within %s", i, timeout)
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
				return nil, newFailure(retryNever, "handshake[%d]: the server sent a message that matches fatal; see secrets, headers and auth%s", i, resources.Said(m.data))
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

// handleMessage buffers a message for the sink, captures values from it, replies to it, and applies the control rules.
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

// evalCondition reports whether x is true. An error probably means a message of another type, so it counts as false and
// is logged once per connection.
func (s *session) evalCondition(field string, x condition, values exprEnv) bool {
	result, err := x.Eval(values)
	if err != nil {
		s.logExprError(fmt.Errorf("evaluate %s: %w", field, err))
	}
	return result
}

// logExprError logs the first expression error of a connection.
func (s *session) logExprError(err error) {
	if !s.exprErrorLogged {
		s.exprErrorLogged = true
		s.logAt(slog.LevelWarn, "an expression fails; further errors on this connection are not logged", "err", err)
	}
}

// applyControl performs the action of control rule i for m. An error ends the connection.
func (s *session) applyControl(i int, do string, m received) error {
	switch do {
	case doResubscribe:
		s.scheduleResubscribe(fmt.Sprintf("control[%d]", i), m.data)
		return nil
	case doFatal:
		return newFailure(retryNever, "control[%d]: the server sent a message that the spec marks as fatal%s", i, resources.Said(m.data))
	case doNewToken:
		s.sendClose(s.spec.CloseOnHandover)
		return newFailure(retryBackoff, "control[%d]: the server has rejected the token%s", i, resources.Said(m.data)).withVerdict(tokenRejected)
	case doNewSession:
		s.resume.reset()
		s.sendClose(websocket.CloseNormalClosure)
		return newFailure(retryBackoff, "control[%d]: the server has ended the session%s", i, resources.Said(m.data)).withVerdict(tokenRejected)
	}
	if s.canOverlap() {
		cause := newFailure(retryNow, "control[%d]: the server requested a connection to another url", i)
		cause.keepOpen = true
		return cause
	}
	s.sendClose(s.spec.CloseOnHandover)
	cause := newFailure(retryBackoff, "control[%d]: the server requested a reconnect", i)
	if authWords.Match(m.data) {
		cause.token = tokenSuspect
	}
	return cause
}

// openGap records from when messages may be missing after session s ended. That can be long before now, because the
// server may have disconnected while the reader was blocked on a full buffer.
func (sock *socket) openGap(s *session, cause *failure) {
	sock.resume.markDisconnected()
	if sock.gap != nil {
		return // the previous gap is still open, because no resume was confirmed
	}
	sock.gap = &resources.Gap{From: times.Later(s.openedAt, s.transport.caughtUpAt), Reason: cause.Error()}
	if cause.state == resources.StateSilent {
		sock.gap.From = s.heardAt
	}
}

// When a node opens thousands of connections, those not yet open have priority, because they are still missing
// messages. So only some gaps are reported immediately. The others go with the next message or after gapDelay.
const (
	immediateGapRate = 10 // per second
	gapDelay         = time.Second
)

// reportGap closes the open gap at the current time and queues it for the sink.
func (s *session) reportGap() {
	gap := *s.gap
	gap.To = time.Now()
	s.seq++ // a gap consumes a sequence number
	if s.gapLimiter.Allow() {
		s.buffer.Note(gap)
	} else {
		s.buffer.NoteWithin(gap, gapDelay)
	}
	s.gap = nil
}

// Some servers ask a client to connect to another URL, and continue the session there only while the old connection is
// open. So the old connection stays open until the server has greeted the new one, and its remaining messages are
// delivered first.

const (
	greetingTimeout     = 10 * time.Second       // wait for the first message on the new connection
	oldConnQuietTimeout = 500 * time.Millisecond // silence on the old connection before it is closed
)

// canOverlap reports whether the next connection may be opened while this one is still open.
func (s *session) canOverlap() bool {
	r := s.spec.Resume
	return r != nil && len(r.URL) > 0 && len(s.resume.values()) > 0 && s.spec.ConnectLimit.MaxConnections == 0
}

// finishReplacement drains and closes the old session that s replaces, if there is one.
func (sock *socket) finishReplacement(s *session) {
	old := sock.oldSession
	if old == nil {
		return
	}
	sock.oldSession = nil
	defer old.close()
	if !s.awaitGreeting() {
		return // readAvailable will detect the error
	}
	defer sock.acks.awaitEmpty(sock.ctx, ackGrace)
	old.transport.limitReading(greetingTimeout)
	old.reader.pollTimeout = oldConnQuietTimeout
	for quiet := 0; quiet < 2; { // one timeout proves little on a busy machine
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

// awaitGreeting waits for the server's first byte after the handshake, and reports whether it arrived. It may have come
// with the handshake response.
func (s *session) awaitGreeting() bool {
	return s.reader.frames.begun || s.transport.SetReadDeadline(time.Now().Add(greetingTimeout)) == nil && s.transport.awaitByte() == nil
}

// closeOldConn closes the old session after its replacement failed to connect, and opens a gap.
func (sock *socket) closeOldConn(cause *failure) {
	if old := sock.oldSession; old != nil {
		sock.oldSession = nil
		old.close()
		sock.openGap(old, cause)
	}
}

// resubscribeState tracks subscriptions that a control rule resends. They use the same backoff as reconnects. Otherwise
// a server that refuses a subscription would be flooded with retries, and might ban the client.
type resubscribeState struct {
	backoff    resources.Pauses
	sentAt     time.Time // when the subscriptions were last sent
	dueAt      time.Time // when to resend them; zero if not scheduled
	acceptedAt time.Time // when they count as accepted unless the server objects; zero if they already do
}

// nextAt returns when resubscribeIfDue next has work to do, or the zero time. r may be nil.
func (r *resubscribeState) nextAt() time.Time {
	switch {
	case r == nil:
		return time.Time{}
	case r.dueAt.IsZero():
		return r.acceptedAt
	}
	return r.dueAt
}

// scheduleResubscribe schedules resending the subscriptions, and shows the server's message in the status.
func (s *session) scheduleResubscribe(field string, message []byte) {
	if s.resub == nil {
		s.resub = &resubscribeState{backoff: s.spec.Reconnect.Pauses(0), sentAt: s.openedAt}
	}
	r := s.resub
	if !r.dueAt.IsZero() {
		return // another response to the same attempt
	}
	now := time.Now()
	r.dueAt = now.Add(r.backoff.Next(now.Sub(r.sentAt)))
	cause := fmt.Errorf("%s: the subscriptions will be sent again%s", field, resources.Said(message))
	s.buffer.Show(cluster.Condition{State: resources.StateConnected, Err: cause, Attempts: r.backoff.Failures, NextTry: r.dueAt})
}

// resubscribeIfDue resends the subscriptions when they are due, and clears the error once they count as accepted.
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
