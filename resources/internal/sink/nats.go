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

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/natsconn"
	"github.com/drm-cluster/drm/resources/internal/placeholder"
)

// natsSpec is the spec of a sink of type "nats".
type natsSpec struct {
	remoteSpec
	natsconn.Target

	Subject   string `json:"subject" holes:"filled"` // see nameTemplate
	JetStream bool   `json:"jetstream"`              // a message counts as delivered only when a stream has acknowledged it
}

func defaultNATS() *natsSpec {
	return &natsSpec{remoteSpec: defaultRemote(metrics.SinkNATS, 100), JetStream: true}
}

func (n *natsSpec) check() error {
	return errors.Join(
		specs.InvalidIf(n.Subject == "", "subject", "is missing; set the NATS subject to publish to, such as feed.{id}"),
		checkName("subject", n.Subject, func(example string) error {
			return specs.InvalidIf(strings.ContainsAny(example, " \t\r\n*>") || strings.Contains("."+example+".", "..") && example != "", "subject",
				fmt.Sprintf("is %q; it must be tokens separated by dots, without wildcards", n.Subject))
		}),
		n.Target.Check(),
	)
}

func (n *natsSpec) open(to Sink) target {
	return &natsTarget{conn: to.set.NATS.Open(n.Target), spec: n, subject: n.compileName()}
}

func (n *natsSpec) compileName() nameTemplate {
	name, _ := parseName(n.Subject, subjectSyntax) // check has reported the error
	return name
}

// subjectSyntax makes each value one token, which is no wildcard and does not name a server API such as $JS.
var subjectSyntax = &nameSyntax{escape: func(v string, _ bool) string { return placeholder.PercentEncode(v, "% .*>$") }}

// natsTarget publishes messages to a NATS subject.
type natsTarget struct {
	conn    *natsconn.Conn
	spec    *natsSpec
	subject nameTemplate
	// chainUnsupported means that the stream may temporarily reject one message of a batch (it is full or has no
	// leader) and still store later ones. After a temporary failure, sendSingly is set until a batch succeeds. Each
	// message then waits for the previous acknowledgement, which preserves the order.
	chainUnsupported, sendSingly bool
	chainConfirmed               bool // the stream has shown that it supports chains
}

func (t *natsTarget) listNames() []*nameTemplate { return []*nameTemplate{&t.subject} }

func (t *natsTarget) close() { t.conn.Close() }

// findSilentServer implements remoteTarget.
func (t *natsTarget) findSilentServer(err error) string {
	answers := []error{errNoStream, nats.ErrPermissionViolation, nats.ErrAuthorization, nats.ErrHeadersNotSupported}
	if errors.As(err, new(*jetstream.APIError)) || slices.ContainsFunc(answers, func(answer error) bool { return errors.Is(err, answer) }) {
		return ""
	}
	return t.spec.URL
}

// send implements target. It publishes the batch as a chain if the stream supports that, and otherwise pipelined, or
// singly after a failure. Subjects that vary get no chain, because they may belong to several streams.
func (t *natsTarget) send(ctx context.Context, batch []Message) error {
	subjects, err := t.subject.expandAll(batch)
	if err != nil {
		return err
	}
	defer t.conn.Bind(ctx)()
	if t.spec.JetStream && !t.chainUnsupported && !t.sendSingly && len(batch) > 1 && !t.subject.varies() {
		stored, err := t.publishChain(ctx, batch, subjects[0])
		if err != nil {
			return fmt.Errorf("publish to NATS subject %s: %w", subjects[0], err)
		}
		batch, subjects = batch[stored:], subjects[stored:]
		t.sendSingly = !t.chainUnsupported // send the rest singly, to find the cause
	}
	chunkSize := max(1, len(batch))
	if t.sendSingly {
		chunkSize = 1
	}
	var unsent []Message // messages that were not accepted
	var refused, failed error
	var blocked []string // subjects whose messages must wait
	allBlocked := false
	for at := 0; at < len(batch); at += chunkSize {
		chunk, subjects := batch[at:at+chunkSize], subjects[at:at+chunkSize]
		if allBlocked || slices.Contains(blocked, subjects[0]) {
			unsent = append(unsent, chunk...)
			continue
		}
		for i, err := range t.publish(ctx, chunk, subjects) {
			if err == nil {
				continue
			}
			unsent = append(unsent, chunk[i])
			if r, ok := err.(*refusalError); ok { //nolint:errorlint // it is never wrapped
				refused = fmt.Errorf("publish message %s: %w", chunk[i].ID, r.err)
				continue
			}
			failed = cmp.Or(failed, fmt.Errorf("publish to NATS subject %s: %w", subjects[i], err))
			blocked = append(blocked, subjects[i])
			allBlocked = !errors.Is(err, errNoStream) && !errors.Is(err, nats.ErrPermissionViolation)
		}
	}
	t.sendSingly = failed != nil
	switch {
	case failed != nil:
		return &partialError{messages: unsent, err: failed}
	case refused != nil:
		return &refusalError{messages: unsent, err: refused}
	}
	return nil
}

// awaitClient waits for the connection and returns its JetStream client.
func (t *natsTarget) awaitClient(ctx context.Context) (jetstream.JetStream, error) {
	js, err := t.conn.JetStream(ctx)
	if err == nil {
		err = fence.Cause(ctx) // ctx may have ended during the wait
	}
	return js, err
}

// publish makes one attempt and returns the result for each message. It sends all messages before it waits for the
// first acknowledgement.
func (t *natsTarget) publish(ctx context.Context, batch []Message, subjects []string) []error {
	ctx, cancel := limit.WithTimeout(ctx, time.Duration(t.spec.Timeout), t.spec.timeoutError()).FixDeadline()
	defer cancel()
	js, err := t.awaitClient(ctx)
	if err != nil {
		return slices.Repeat([]error{err}, len(batch))
	}
	denials := natsconn.WatchDenials(t.conn, js.Conn(), subjects...)
	defer denials.Stop()
	results := make([]error, len(batch))
	acks := make([]jetstream.PubAckFuture, len(batch))
	for i, m := range batch {
		results[i] = fence.Cause(ctx)
		if results[i] != nil { // the previous messages may have taken long
			continue
		}
		message, err := t.newMsg(m, subjects[i])
		switch {
		case err != nil:
			err = &refusalError{err: err}
		// synchronous: the client frees an async publish long after ctx ends, so retries would pile up
		case t.spec.JetStream && len(batch) == 1:
			if _, err = js.PublishMsg(ctx, message, jetstream.WithRetryAttempts(0)); err != nil {
				err = cmp.Or(fence.Cause(ctx), err)
			}
		case t.spec.JetStream:
			acks[i], err = js.PublishMsgAsync(message, jetstream.WithRetryAttempts(0))
		default:
			err = js.Conn().PublishMsg(message)
		}
		results[i] = classifyNATSError(err)
	}
	var flushErr error
	if !t.spec.JetStream {
		// success means that the server has read them; core NATS confirms no more
		if err := denials.Flush(ctx); err != nil {
			flushErr = cmp.Or(fence.Cause(ctx), err)
		}
	}
	for i, ack := range acks {
		switch {
		case results[i] != nil:
		case ack != nil:
			results[i] = classifyNATSError(awaitAck(ctx, ack))
		default:
			results[i] = flushErr
		}
		if _, isRefused := errors.AsType[*refusalError](results[i]); results[i] != nil && !isRefused {
			results[i] = cmp.Or(natsconn.FindExceededLimit(js.Conn()), results[i])
		}
		results[i] = cmp.Or(classifyNATSError(denials.FindViolation(subjects[i])), results[i])
	}
	return results
}

// awaitAck waits for the stream's acknowledgement of a message. It returns nil if the message was stored.
func awaitAck(ctx context.Context, ack jetstream.PubAckFuture) error {
	select {
	case <-ack.Ok():
		return nil
	case err := <-ack.Err():
		return err
	case <-ctx.Done():
		return fence.Cause(ctx)
	}
}

// maxSubjectLen keeps a publish within the default max_control_line of 4,096 bytes, which also counts the reply subject
// and the sizes. A server doesn't announce that limit, and answers a longer line by closing the shared connection.
const maxSubjectLen = 4000

// newMsg converts m into a NATS message, with an ID header by which a stream deduplicates.
func (t *natsTarget) newMsg(m Message, subject string) (*nats.Msg, error) {
	if len(subject) > maxSubjectLen {
		return nil, fmt.Errorf("the subject has %d bytes, and the limit is %d; shorten sink.subject", len(subject), maxSubjectLen)
	}
	content, body, err := t.spec.encode(m)
	if err != nil {
		return nil, err
	}
	n := nats.NewMsg(subject)
	n.Data = body
	n.Header.Set("Content-Type", content)
	id := m.Source + "/" + m.ID
	if t.subject.varies() { // a stream deduplicates across its subjects, and a source may count ids for each
		id += " " + subject
	}
	n.Header.Set(nats.MsgIdHdr, id)
	n.Header.Set(cluster.FenceHeader, strconv.FormatInt(m.Epoch, 10))
	if isGap(m) {
		n.Header.Set(gapHeader, "true")
	}
	return n, nil
}

// errCodeTooLarge is JetStream's error code for a message that exceeds the stream's size limit.
const errCodeTooLarge jetstream.ErrorCode = 10054

var errNoStream = errors.New(`no stream stores this subject; create one, or set "jetstream": false`)

// classifyNATSError adds advice to known errors, and wraps permanent errors about the message in a *refusalError.
func classifyNATSError(err error) error {
	var apiErr *jetstream.APIError
	switch {
	case errors.Is(err, nats.ErrMaxPayload):
		return &refusalError{err: fmt.Errorf("the message exceeds the server's limit (max_payload): %w", err)}
	case errors.As(err, &apiErr) && apiErr.ErrorCode == errCodeTooLarge:
		return &refusalError{err: fmt.Errorf("the message exceeds the stream's limit (max_msg_size): %w", err)}
	case errors.Is(err, nats.ErrPermissionViolation):
		return fmt.Errorf("%w; see auth", err)
	case errors.Is(err, nats.ErrHeadersNotSupported):
		return fmt.Errorf("%w; use NATS 2.2 or later, without no_header_support", err)
	case errors.Is(err, nats.ErrNoResponders), errors.Is(err, jetstream.ErrNoStreamResponse):
		return errNoStream
	}
	return err
}

// publishChain publishes a batch as a chain, which NATS calls fast ingest: the messages are pipelined, and the stream
// stores each only if it has stored its predecessor. It returns the number of messages stored, or an error if there was
// no response. It sets t.chainUnsupported if the stream does not support chains. The flow control that NATS has for
// long chains is not needed, because a chain is at most one batch.
func (t *natsTarget) publishChain(ctx context.Context, batch []Message, subject string) (stored int, err error) {
	ctx, cancel := limit.WithTimeout(ctx, time.Duration(t.spec.Timeout), t.spec.timeoutError()).FixDeadline()
	defer cancel()
	js, err := t.awaitClient(ctx)
	if err != nil {
		return 0, err
	}
	denials := natsconn.WatchDenials(t.conn, js.Conn(), subject)
	defer denials.Stop()
	defer func() {
		if err != nil {
			err = classifyNATSError(cmp.Or(denials.FindViolation(subject), err))
		}
	}()
	inbox := js.Conn().NewInbox() // the last token of the inbox identifies the chain
	acks, err := js.Conn().SubscribeSync(inbox + ".>")
	if err != nil {
		return 0, err
	}
	defer func() { _ = acks.Unsubscribe() }() // fails only if the connection is lost, which also ends the subscription
	done := false
	for i, m := range batch {
		position := 1 // neither first nor last
		switch i {
		case 0:
			position = 0
		case len(batch) - 1:
			position = 2
		}
		if err := fence.Cause(ctx); err != nil { // the stream discards an unfinished chain
			return 0, err
		}
		message, err := t.newMsg(m, subject)
		if err == nil {
			message.Reply = fmt.Sprintf("%s.%d.fail.%d.%d.$FI", inbox, len(batch), i+1, position)
			err = js.Conn().PublishMsg(message)
		}
		if err != nil {
			return 0, nil //nolint:nilerr // the message is resent singly, which reports its error
		}
		if !t.chainConfirmed { // check the first ack: without support for chains, sending the rest is pointless
			if stored, done, err = t.readChainAck(ctx, acks); done {
				return stored, err
			}
			t.chainConfirmed = true
		}
	}
	for !done {
		stored, done, err = t.readChainAck(ctx, acks)
	}
	return stored, err
}

// readChainAck waits for the next response to a chain. done is true for the final response, which carries the number of
// stored messages, and on any error.
func (t *natsTarget) readChainAck(ctx context.Context, acks *nats.Subscription) (stored int, done bool, err error) {
	m, err := acks.NextMsgWithContext(ctx)
	if err != nil {
		return 0, true, cmp.Or(fence.Cause(ctx), err)
	}
	var a struct {
		Type  string // empty in the final response
		Batch string
		Count int
		Error jetstream.APIError
	}
	if err := json.Unmarshal(m.Data, &a); err != nil {
		return 0, true, fmt.Errorf("decode the stream's response: %w", err)
	}
	if a.Type != "" {
		return 0, false, nil
	}
	t.chainUnsupported = a.Error.ErrorCode == errCodeBatchDisabled || a.Error.ErrorCode == 0 && a.Batch == ""
	return a.Count, true, nil
}

// errCodeBatchDisabled is JetStream's error code for a stream without allow_batched. Servers before 2.14 do not support
// chains, and store and acknowledge each message separately.
const errCodeBatchDisabled jetstream.ErrorCode = 10205
