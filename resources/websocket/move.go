package websocket

import (
	"errors"
	"time"
)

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
