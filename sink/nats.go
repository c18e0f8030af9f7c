package sink

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/natsconn"
)

// natsSpec is {"type": "nats", …}.
type natsSpec struct {
	remote
	natsconn.Target

	Subject   string `json:"subject"`   // may hold {kind} and {id}
	JetStream bool   `json:"jetstream"` // a stream keeps it, and says so, before it counts as taken
}

func defaultNATS() *natsSpec {
	return &natsSpec{remote: defaultRemote(resources.SinkNATS, 100), JetStream: true}
}

func (n *natsSpec) check() error {
	example := fill(n.Subject, Message{Source: "drm/kind/id"})
	return errors.Join(
		resources.WrongIf(n.Subject == "", "subject", "is missing; it says where in NATS to publish, such as feed.{id}"),
		resources.WrongIf(strings.ContainsAny(example, " \t\r\n*>") || strings.Contains("."+example+".", "..") && example != "", "subject",
			fmt.Sprintf("is %q; it must be words with dots between, without wildcards", n.Subject)),
		checkFill("subject", n.Subject),
		n.Target.Check(),
	)
}

func (n *natsSpec) open(set *Set) target { return &subject{conn: set.nats.Open(n.Target), spec: n} }

// subject publishes messages to NATS.
type subject struct {
	conn *natsconn.Conn
	spec *natsSpec
	// loose: the stream may refuse one message of a batch for now (it is full, or has no leader) and take those behind
	// it. After such a refusal, careful is set until a batch has got through: each message then waits for the one
	// before, which keeps the order.
	loose, careful bool
	chained        bool // the stream has shown that it is not loose
}

func (s *subject) close() { s.conn.Close() }

func (s *subject) send(ctx context.Context, batch []Message) error {
	defer s.conn.Bind(ctx)()
	if s.spec.JetStream && !s.loose && !s.careful && len(batch) > 1 {
		stored, err := s.chain(ctx, batch)
		if err != nil {
			return fmt.Errorf("publish to NATS subject %s: %w", s.spec.Subject, err)
		}
		batch, s.careful = batch[stored:], !s.loose // the rest is sent one by one, which shows what is wrong
	}
	together := max(1, len(batch))
	if s.careful {
		together = 1
	}
	var open []Message // that were not taken
	var refused, failed error
	for part := range slices.Chunk(batch, together) {
		if failed != nil {
			open = append(open, part...)
			continue
		}
		for i, err := range s.publish(ctx, part) {
			if err == nil {
				continue
			}
			open = append(open, part[i])
			if r, ok := err.(*refusal); ok { //nolint:errorlint // it is never wrapped
				refused = fmt.Errorf("publish message %s: %w", part[i].ID, r.err)
			} else if failed == nil {
				failed = fmt.Errorf("publish to NATS subject %s: %w", s.spec.Subject, err)
			}
		}
	}
	s.careful = failed != nil
	switch {
	case failed != nil:
		return &rest{open, failed}
	case refused != nil:
		return &refusal{messages: open, err: refused}
	}
	return nil
}

// client waits for the connection.
func (s *subject) client(ctx context.Context) (jetstream.JetStream, error) {
	js, err := s.conn.JetStream(ctx)
	if err == nil {
		err = resources.Cause(ctx) // it may have ended while there was no connection
	}
	return js, err
}

// publish makes one attempt, and returns what has become of each message. All are on their way before the first answer
// is awaited.
func (s *subject) publish(ctx context.Context, batch []Message) []error {
	ctx, cancel := resources.WithTimeout(ctx, time.Duration(s.spec.Timeout), s.spec.late())
	defer cancel()
	js, err := s.client(ctx)
	if err != nil {
		return slices.Repeat([]error{err}, len(batch))
	}
	before := js.Conn().LastError()
	results := make([]error, len(batch))
	acks := make([]jetstream.PubAckFuture, len(batch))
	for i, m := range batch {
		if results[i] = resources.Cause(ctx); results[i] != nil { // the messages before may have taken long
			continue
		}
		message, err := s.message(m)
		switch {
		case err != nil:
			err = &refusal{err: err}
		case s.spec.JetStream && len(batch) == 1: // when ctx ends the client forgets this one at once, but async ones late: attempts would add up
			if _, err = js.PublishMsg(ctx, message, jetstream.WithRetryAttempts(0)); err != nil {
				err = cmp.Or(resources.Cause(ctx), err)
			}
		case s.spec.JetStream:
			acks[i], err = js.PublishMsgAsync(message, jetstream.WithRetryAttempts(0))
		default:
			err = js.Conn().PublishMsg(message)
		}
		results[i] = explain(err)
	}
	var unread error
	if !s.spec.JetStream {
		if err := js.Conn().FlushWithContext(ctx); err != nil { // without an error the server has read them; plain NATS can't say more
			unread = cmp.Or(resources.Cause(ctx), err)
		}
	}
	for i, ack := range acks {
		switch {
		case results[i] != nil:
		case ack != nil:
			results[i] = explain(answer(ctx, ack))
		default:
			results[i] = unread
		}
	}
	if err := s.denied(js.Conn(), before, batch[0]); err != nil {
		return slices.Repeat([]error{err}, len(batch))
	}
	return results
}

// denied returns the server's complaint, if it is a new one since before, that we may not publish to this subject. The
// server drops such messages without an answer, and complains to the connection, which others use too.
func (s *subject) denied(conn *nats.Conn, before error, m Message) error {
	err := conn.LastError()
	if errors.Is(err, nats.ErrPermissionViolation) && err != before && //nolint:errorlint // each complaint is another
		strings.Contains(err.Error(), fmt.Sprintf("Publish to %q", subjectOf(s.spec.Subject, m))) {
		return fmt.Errorf("%w; see auth", err)
	}
	return nil
}

// answer returns what a stream has said of a message: nil if it keeps it.
func answer(ctx context.Context, ack jetstream.PubAckFuture) error {
	select {
	case <-ack.Ok():
		return nil
	case err := <-ack.Err():
		return err
	case <-ctx.Done():
		return resources.Cause(ctx)
	}
}

// message makes a message of NATS, whose id lets a stream tell that it has it.
func (s *subject) message(m Message) (*nats.Msg, error) {
	content, body, err := s.spec.encode(m)
	if err != nil {
		return nil, err
	}
	n := nats.NewMsg(subjectOf(s.spec.Subject, m))
	n.Data = body
	n.Header.Set("Content-Type", content)
	n.Header.Set(nats.MsgIdHdr, m.Source+"/"+m.ID)
	n.Header.Set(resources.FenceHeader, strconv.FormatInt(m.Epoch, 10))
	return n, nil
}

// subjectOf fills the subject. What NATS would take for more words or a wildcard becomes an underline.
func subjectOf(name string, m Message) string {
	m.Source = strings.Map(func(r rune) rune {
		if strings.ContainsRune(". \t\r\n*>", r) {
			return '_'
		}
		return r
	}, m.Source)
	return fill(name, m)
}

// tooLarge is the code of JetStream for a message that is larger than its stream takes.
const tooLarge jetstream.ErrorCode = 10054

// explain says what to do about an error, and makes a refusal of one that is about the message and will not go away.
func explain(err error) error {
	var answered *jetstream.APIError
	switch {
	case errors.Is(err, nats.ErrMaxPayload):
		return &refusal{err: fmt.Errorf("it is larger than the server takes (max_payload): %w", err)}
	case errors.As(err, &answered) && answered.ErrorCode == tooLarge:
		return &refusal{err: fmt.Errorf("it is larger than the stream takes (max_msg_size): %w", err)}
	case errors.Is(err, nats.ErrNoResponders), errors.Is(err, jetstream.ErrNoStreamResponse):
		return errors.New(`no stream keeps this subject; make one, or set "jetstream": false`)
	}
	return err
}

// chain publishes a batch without waiting between its messages, and still in order: the stream takes a message only if
// it has the one before (NATS calls this fast ingest). It returns how many messages the stream has stored, or why there
// was no answer, and sets s.loose if the stream doesn't support it. NATS has flow control for longer chains; ours are
// never longer than a batch.
func (s *subject) chain(ctx context.Context, batch []Message) (stored int, err error) {
	ctx, cancel := resources.WithTimeout(ctx, time.Duration(s.spec.Timeout), s.spec.late())
	defer cancel()
	js, err := s.client(ctx)
	if err != nil {
		return 0, err
	}
	before := js.Conn().LastError()
	defer func() {
		if err != nil {
			err = explain(cmp.Or(s.denied(js.Conn(), before, batch[0]), err))
		}
	}()
	inbox := js.Conn().NewInbox() // its last word names the chain
	answers, err := js.Conn().SubscribeSync(inbox + ".>")
	if err != nil {
		return 0, err
	}
	defer func() { _ = answers.Unsubscribe() }() // it fails when the connection is lost, and all with it
	over := false
	for i, m := range batch {
		place := 1 // between the ends
		switch i {
		case 0:
			place = 0
		case len(batch) - 1:
			place = 2
		}
		if err := resources.Cause(ctx); err != nil { // of a chain without its end the stream keeps nothing
			return 0, err
		}
		message, err := s.message(m)
		if err == nil {
			message.Reply = fmt.Sprintf("%s.%d.fail.%d.%d.$FI", inbox, len(batch), i+1, place)
			err = js.Conn().PublishMsg(message)
		}
		if err != nil {
			return 0, nil //nolint:nilerr // it is sent again alone, which shows what is wrong with it
		}
		if !s.chained { // if the stream doesn't support chains, the rest is useless
			if stored, over, err = s.hear(ctx, answers); over {
				return stored, err
			}
			s.chained = true
		}
	}
	for !over {
		stored, over, err = s.hear(ctx, answers)
	}
	return stored, err
}

// hear waits for the next answer to a chain. The last one says how many messages are stored. No answer ends the chain
// as well.
func (s *subject) hear(ctx context.Context, answers *nats.Subscription) (stored int, over bool, err error) {
	m, err := answers.NextMsgWithContext(ctx)
	if err != nil {
		return 0, true, cmp.Or(resources.Cause(ctx), err)
	}
	var a struct {
		Type  string // of those before the last
		Batch string
		Count int
		Error jetstream.APIError
	}
	if err := json.Unmarshal(m.Data, &a); err != nil {
		return 0, true, fmt.Errorf("read what the stream answers: %w", err)
	}
	if a.Type != "" {
		return 0, false, nil
	}
	s.loose = a.Error.ErrorCode == notChained || a.Error.ErrorCode == 0 && a.Batch == ""
	return a.Count, true, nil
}

// notChained is JetStream's error code for a stream without allow_batched. Servers before 2.14 know no chains: they
// store each message by itself and answer each.
const notChained jetstream.ErrorCode = 10205
