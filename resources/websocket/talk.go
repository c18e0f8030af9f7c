package websocket

import (
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/internal/times"
	"github.com/drm-cluster/drm/resources"
)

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
