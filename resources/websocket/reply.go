package websocket

import (
	"errors"
	"fmt"
	"regexp"

	"github.com/drm-cluster/drm/resources"
)

// Values of reply.after.
const (
	afterAuto = "auto"
	afterRead = "read"
	afterSink = "sink"
)

// replyRule describes the reply to one sort of message.
type replyRule struct {
	When  condition `json:"when"`
	Send  template  `json:"send"`
	After string    `json:"after" oneof:"auto read sink"`
}

// UnmarshalJSON reads the rule with its defaults.
func (r *replyRule) UnmarshalJSON(b []byte) error {
	type fields replyRule
	r.After = afterAuto
	return resources.Decode(b, (*fields)(r))
}

// replyRules is the "reply" field of a spec.
type replyRules []replyRule

// UnmarshalJSON reads one rule or a list of rules.
func (r *replyRules) UnmarshalJSON(b []byte) error {
	if b[0] == '[' {
		return resources.Decode(b, (*[]replyRule)(r))
	}
	*r = make(replyRules, 1)
	return (*r)[0].UnmarshalJSON(b)
}

// compileReplies validates the reply rules and marks heartbeat replies as afterRead.
func (s *spec) compileReplies() error {
	var wrong []error
	for i := range s.Reply {
		r, field := &s.Reply[i], "reply"
		if len(s.Reply) > 1 {
			field = fmt.Sprintf("reply[%d]", i)
		}
		wrong = append(wrong, resources.WrongIf(r.When.Empty() || len(r.Send) == 0, field, "needs both when and send"),
			s.checkTemplate(field+".send", r.Send))
		if r.After == afterAuto && s.isHeartbeat(r.Send) {
			r.After = afterRead
		}
	}
	return errors.Join(wrong...)
}

var (
	heartbeatWord = regexp.MustCompile(`(?i)(\b|_)(pong|heartbeat)(\b|_)`)
	ackWord       = regexp.MustCompile(`(?i:(\b|_)ack)|Ack`)
)

// isHeartbeat reports whether a reply is a sign of life rather than an acknowledgement. Only the spec's own text is
// examined, so the content of a message can't cause an early acknowledgement.
func (s *spec) isHeartbeat(reply template) bool {
	text, _ := reply.Outline()
	ping, _ := s.Ping.Message.Outline()
	return heartbeatWord.MatchString(text) ||
		!reply.Uses("data") && !ackWord.MatchString(text) && (text == ping || !reply.Uses("resume"))
}

// sendReplies applies the reply rules to the message that was just buffered.
func (s *session) sendReplies(values terms, b buffered) error {
	for i := range s.spec.Reply {
		var err error
		switch r := &s.spec.Reply[i]; {
		case !s.holds("reply.when", r.When, values):
		case r.After == afterRead, r.After == afterAuto && b.items == 0:
			err = s.say(r.Send, values)
		case !b.incomplete:
			err = s.queueAck(r.Send, values, b.items)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// queueAck queues the acknowledgement of the message whose items were buffered last.
func (s *session) queueAck(t template, values terms, items uint64) error {
	text, err := s.spec.fill(t, values, s.callers.urlAnswer())
	if err != nil {
		return end(paceBackoff, "send: %w", err)
	}
	return s.acks.add(ack{session: s, text: text, first: s.seq + 1 - items, last: s.seq})
}
