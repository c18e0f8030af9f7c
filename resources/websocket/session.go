package websocket

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// session is one open connection. The run's goroutine reads messages, replies, and applies control rules. Timers send
// pings and delayed messages, and renew the connection. Callers of Runner.Send write concurrently.
type session struct {
	*socket
	transport       *wireConn
	conn            *websocket.Conn
	openedAt        time.Time
	heardAt         time.Time // when the last part of a data message arrived
	waitingSince    time.Time // start of the wait for the next message, excluding time blocked on the sink
	stepDeadline    time.Time // deadline of the current handshake step; zero after the handshake
	established     bool      // the handshake is done, so sends wait for send_rate without blocking reads
	resumed         bool      // the server was asked to resume a session
	greeted         bool      // a message has arrived
	hasWorked       bool      // it has ended after it captured a value or lasted pipeline.QuietWait
	exprErrorLogged bool      // an expression error was logged on this connection
	sizeHint        int       // clamped size of the last message, to size the next buffer

	greeting       any          // the last message of the handshake, if subscriptions or keepalive_http may need it
	serverInterval atomic.Int64 // ping interval requested by the server; 0 means ping.interval

	// Guarded by socket.stepMu once the session is established.
	evidence       evidence
	taskTimer      *time.Timer       // calls runTasks; nil until a task has to wait
	finished       bool              // no task may run any more
	gapAnnounced   bool              // the sink has a part of the open gap, from after the last subscription that ended
	gapEndsAt      *time.Time        // when the open gap ends without a message; nil until all subscriptions are sent, zero once past
	snapshots      *snapshots        // nil unless some wait to be queued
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
func (sock *socket) newSession(conn *websocket.Conn, transport *wireConn) *session {
	now := time.Now()
	s := &session{socket: sock, conn: conn, transport: transport, openedAt: now, heardAt: now, waitingSince: now}
	transport.getDeadline, transport.feed = s.readDeadline, sock.feed
	conn.EnableWriteCompression(false) // outgoing messages are small, and a compressor costs 1 MiB
	conn.SetPingHandler(s.handlePing)
	return s
}

// startAlarms starts the pings, keepalive_http and the max_lifetime timer, as far as they are configured.
func (s *session) startAlarms() {
	if s.spec.Ping.Type != pingNone {
		s.pings = startAlarm(s.ctx, pipeline.AlignPing(s.pingInterval()), s.sendPing)
	}
	if s.spec.Keepalive != nil {
		s.keepalive = s.startKeepalive()
	}
	if s.spec.MaxLifetime > 0 {
		s.renewal = startAlarm(s.ctx, s.chooseLifetime(), s.renew)
	}
}

// showConnected reports the open connection with a problem that the session retries, or with nil once that is solved.
// The condition has no Attempts and no NextTry, which are for attempts to connect: the cluster would move a feed that
// delivers, and the next holder would wait for NextTry before it connects.
func (s *session) showConnected(problem error) {
	s.feed.Show(cluster.Condition{State: control.StateConnected, Err: problem})
}

// close closes the connection, stops its alarms and releases its connect_limit share.
func (s *session) close() {
	s.live.CompareAndSwap(s, nil)
	if s.transport.inGrace() {
		s.transport.release() // sends the close frame
	}
	_ = s.transport.Close() // first, to unblock an alarm that is writing; may be closed already
	s.stopTasks()
	s.feed.Hold(0)
	s.acks.DiscardFor(s)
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
	if cause.keepOpen || s.transport.inGrace() { // socket.shutdown closes a connection in its grace period, after the buffer
		s.stopTasks()
	} else {
		s.close()
	}
	s.hasWorked = len(s.evidence.captured) > 0 || time.Since(s.openedAt) >= pipeline.QuietWait
	if cause.keepOpen {
		s.oldSession = s
		return cause
	}
	s.openGap(cause)
	cause.Uptime = time.Since(s.openedAt)
	return cause
}

// readMessages handles messages until the connection fails.
func (s *session) readMessages() error {
	for {
		f, err := s.readFrames()
		if err == nil {
			err = s.handleFrames(f)
		}
		if err != nil {
			return err
		}
	}
}

// handleFrames is one round of readMessages.
func (s *session) handleFrames(f frames) error {
	m := s.decodeMessage(f)
	err := s.step(func() error { return s.handleMessage(&m) })
	if !m.isPong {
		s.waitingSince = time.Now()
	}
	return err
}

// handleMessage queues a message for the sink, captures values from it, replies to it, and applies the control rules.
// Replies see the values that the message has captured. Control rules see the earlier ones, to compare it with.
func (s *session) handleMessage(m *received) error {
	var items [1]sink.Item // enough for most messages
	batch := s.makeItems(items[:0], m)
	captured := s.resume.evaluate(m.values)
	s.judgeResume(captured, !batch.IsEmpty())
	if err := s.queueSnapshots(); err != nil {
		return err
	}
	if !batch.IsEmpty() {
		s.reportGapBeforeItems()
	}
	q, err := s.queueItems(m, &batch)
	if err != nil || !s.spec.parses {
		return err
	}
	s.updatePingInterval(m.values)
	s.recordCaptured(captured)
	if err := s.sendReplies(exprEnv{Data: m.values.Data, Resume: s.resume.values()}, q); err != nil {
		return err
	}
	return s.applyControlRules(*m)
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
	s.feed.LogProblem("an expression fails; further errors on this connection are not logged", err, s.exprErrorLogged)
	s.exprErrorLogged = true
}
