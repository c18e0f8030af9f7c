package websocket

import (
	"time"

	"github.com/drm-cluster/drm/internal/base/timeouts"
)

// Some servers ask a client to connect to another URL, and continue the session there only while the old connection is
// open. So the old connection stays open until the server has greeted the new one, and its remaining messages are
// delivered first.

const (
	greetingTimeout     = 10 * time.Second // wait for the first message on the new connection
	oldConnQuietTimeout = time.Second      // silence on the old connection before it is closed
)

// canOverlap reports whether the next connection may be opened while this one is still open.
func (s *session) canOverlap() bool {
	r := s.spec.Resume
	return r != nil && len(r.URL) > 0 && len(s.resume.values()) > 0 && s.spec.ConnectLimit.MaxConnections == 0
}

// finishReplacement drains and closes the old session that s replaces, if there is one. If s has had no message yet, it
// reads the first, and handles it after those of the old session.
func (sock *socket) finishReplacement(s *session) error {
	old := sock.oldSession
	if old == nil {
		return nil
	}
	sock.oldSession = nil
	if s.greeted {
		old.drainAndClose()
		return nil
	}
	var m received
	var err error
	arrived := make(chan struct{})
	go func() {
		defer close(arrived)
		if m, err = s.readMessage(); err == nil {
			m.endTurn() // the old session may need one
		}
	}()
	select {
	case <-arrived:
	case <-time.After(greetingTimeout):
	}
	old.drainAndClose()
	if <-arrived; err != nil {
		return err
	}
	return s.step(func() error { return s.handleMessage(&m) })
}

// drainAndClose delivers the messages that still arrive on a replaced connection, acknowledges them, and closes it.
func (s *session) drainAndClose() {
	defer s.close()
	defer s.acks.AwaitEmpty(s.ctx, timeouts.SinkFlush.Duration())
	s.transport.limitReading(greetingTimeout)
	s.transport.getDeadline = func(began time.Time) time.Time { return began.Add(oldConnQuietTimeout) }
	for {
		m, err := s.readMessage()
		if err != nil {
			return
		}
		err = s.step(func() error {
			q, err := s.queueItems(&m, new(s.makeItems(nil, &m)))
			if err != nil {
				return err
			}
			return s.sendReplies(m.values, q)
		})
		if err != nil {
			return
		}
	}
}

// closeOldConn closes the old session after its replacement failed to connect, and opens a gap.
func (sock *socket) closeOldConn(cause *failure) {
	if old := sock.oldSession; old != nil {
		sock.oldSession = nil
		old.close()
		old.openGap(cause)
	}
}
