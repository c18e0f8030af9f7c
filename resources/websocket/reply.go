package websocket

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

// Values of reply.after.
const (
	afterAuto = "auto"
	afterRead = "read"
	afterSink = "sink"
)

// replyRule describes the reply to one type of message.
type replyRule struct {
	When  condition `json:"when"`
	Send  template  `json:"send"`
	After string    `json:"after" oneof:"auto read sink"`
}

// UnmarshalJSON decodes the rule with its defaults.
func (r *replyRule) UnmarshalJSON(b []byte) error {
	type fields replyRule
	r.After = afterAuto
	return specs.Decode(b, (*fields)(r))
}

// replyRules is the "reply" field of a spec.
type replyRules []replyRule

// UnmarshalJSON decodes one rule or a list of rules.
func (r *replyRules) UnmarshalJSON(b []byte) error {
	if b[0] == '[' {
		return specs.Decode(b, (*[]replyRule)(r))
	}
	*r = make(replyRules, 1)
	return (*r)[0].UnmarshalJSON(b)
}

// compileReplies validates the reply rules and marks heartbeat replies as afterRead.
func (s *spec) compileReplies() error {
	var errs []error
	for i := range s.Reply {
		r, field := &s.Reply[i], "reply"
		if len(s.Reply) > 1 {
			field = fmt.Sprintf("reply[%d]", i)
		}
		errs = append(errs, specs.InvalidIf(r.When.Empty() || len(r.Send) == 0, field, "needs both when and send"),
			s.checkTemplate(field+".send", r.Send))
		if r.After == afterAuto && s.isHeartbeat(r.Send) {
			r.After = afterRead
		}
	}
	return errors.Join(errs...)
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

// newAcks returns the queue for the spec's acknowledgements, or nil if no rule waits for the sink. pace may be nil.
func (s *spec) newAcks(pace *sendLimiter) *pipeline.Acks {
	if !slices.ContainsFunc(s.Reply, func(r replyRule) bool { return r.After != afterRead }) {
		return nil
	}
	if pace != nil {
		pace = &sendLimiter{Limiter: pace.Limiter} // the same rate, with a reservation of its own
	}
	return &pipeline.Acks{ // messages that filter excludes have acknowledgements too, which no buffer limits
		MaxCount: cmp.Or(s.Buffer.MaxMessages, 1<<15)*len(s.Reply) + maxQueuedSends, MaxBytes: int(cmp.Or(s.Buffer.MaxBytes, 4<<20)) + maxQueuedBytes,
		NextDelay: pace.nextDelay,
	}
}

// sendReplies applies the reply rules to the message that was just queued.
func (s *session) sendReplies(values exprEnv, q queued) error {
	for i := range s.spec.Reply {
		var err error
		switch r := &s.spec.Reply[i]; {
		case !s.evalCondition("reply.when", r.When, values):
		case r.After == afterRead, r.After == afterAuto && q.items == 0 && q.complete:
			err = s.sendTemplate(r.Send, values)
		case q.complete:
			err = s.queueAck(r.Send, values, q.items)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// queueAck queues the acknowledgement of the message whose items were queued last.
func (s *session) queueAck(t template, values exprEnv, items int) error {
	text, err := s.renderMessage(t, values, s.httpClients.lastURLResponse())
	if err != nil {
		return newFailure(pipeline.RetryBackoff, "send: %w", err)
	}
	last := s.feed.Position()
	if backlog := s.acks.Add(pipeline.Ack{To: s, Text: text, First: last + 1 - uint64(items), Last: last}); backlog > 0 {
		return errSendBacklog(backlog)
	}
	return nil
}

// WriteAck implements pipeline.AckWriter.
func (s *session) WriteAck(text string) {
	_ = s.write(websocket.TextMessage, []byte(text)) // a failure ends the session
}
