package websocket

import (
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

// establish runs the spec's handshake steps, subscribes or resumes, and fetches the snapshots. The connection counts as
// connected afterwards.
func (s *session) establish() error {
	resuming := s.resume.willResume(s.spec) // evaluate now, because the handshake may capture values
	s.resumed, s.transport.watermark.Replays = resuming, resuming || s.acks != nil
	s.awaitEvidence()
	before := s.resume.values() // a backfill begins where the last connection has ended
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
	if err := s.subscribeOrResume(greeting); err != nil || !s.spec.hasSnapshot() {
		return err
	}
	s.established = true
	return s.fetchSnapshots(exprEnv{Data: greeting, Resume: before})
}

// subscribeOrResume sends what starts the messages of the connection. With a snapshot, it also waits for send_rate,
// because no message may be read before that.
func (s *session) subscribeOrResume(greeting any) error {
	sendsResume := s.resumed && len(s.spec.Resume.Send) > 0
	var err error
	if sendsResume {
		err = s.sendTemplate(s.spec.Resume.Send, exprEnv{Resume: s.resume.values()})
	} else if !s.resumed {
		err = s.subscribeHTTP(greeting)
	}
	if err != nil {
		return err
	}
	s.established = !s.spec.hasSnapshot()
	if sendsResume && !s.mustSubscribe {
		return nil
	}
	s.mustSubscribe = false
	return s.subscribe()
}

// subscribeHTTP makes the subscribe_http requests that are no snapshots. A 409, meaning that the subscription exists, is
// not an error.
func (s *session) subscribeHTTP(greeting any) error {
	for i := range s.spec.Requests {
		if s.spec.Requests[i].Deliver {
			continue
		}
		_, cause := s.callWhileConnecting(fmt.Sprintf("subscribe_http[%d]", i), &s.spec.Requests[i].httpCall, s.httpClients.subscribe[i], exprEnv{Data: greeting, Resume: s.resume.values()})
		if cause != nil && cause.Status != http.StatusConflict {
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
	var others unexpectedMessages
	for {
		m, err := s.readMessage()
		if isTimeout(err) && s.writeFailure.Load() == nil {
			cause := newFailure(pipeline.RetryBackoff, "handshake[%d]: the expected message did not arrive within %s", i, timeout)
			if exprErr != nil {
				cause.Err = fmt.Errorf("%w; its expression failed: %w", cause.Err, exprErr)
			}
			return nil, others.explainFailure(i, cause).withVerdict(tokenSuspect)
		}
		if err != nil {
			return nil, others.explainFailure(i, s.classifyError(err))
		}
		if m.isPong {
			if err := s.handleMessage(&m); err != nil {
				return nil, err
			}
			continue
		}
		if !step.Fatal.Empty() {
			if fatal, err := step.Fatal.Eval(m.values); err == nil && fatal {
				m.endTurn()
				return nil, newFailure(pipeline.RetryNever, "handshake[%d]: the server sent a message that matches fatal; see secrets, headers and auth%s", i,
					quoteReason(m))
			}
		}
		expected, err := step.Expect.Eval(m.values)
		if err != nil {
			exprErr = err
		}
		if expected && !step.Deliver {
			m.expectedBy = step
		}
		if err := s.handleMessage(&m); err != nil {
			return nil, err
		}
		if expected {
			return m.values.Data, nil
		}
		others.add(m)
	}
}

// unexpectedMessages describes the messages that have come in place of the one that a handshake step expects. The
// server's reason is usually the first or the last of them.
type unexpectedMessages struct {
	first, last received
	count       int
}

func (u *unexpectedMessages) add(m received) {
	if m.values = (exprEnv{}); u.count == 0 { // only the text is quoted
		u.first = m
	}
	u.last, u.count = m, u.count+1
}

// explainFailure returns the failure of a step with the messages quoted. Any of them may be a refusal of the token.
func (u *unexpectedMessages) explainFailure(step int, cause *failure) *failure {
	if u.count == 0 {
		return cause
	}
	quoted := quoteMessage(u.first)
	if u.count > 1 {
		quoted = fmt.Sprintf(" %d messages, first%s, and last%s", u.count, quoted, quoteMessage(u.last))
	}
	explained := *cause
	explained.Err = fmt.Errorf("%w; in place of handshake[%d].expect, the server sent%s", cause.Err, step, quoted)
	return explained.withVerdict(tokenSuspect)
}

// quoteReason returns ": " and the server's reason in m: the usual members of an error, or else the start of m.
func quoteReason(m received) string {
	if said := httpx.FormatServerMessage(m.data); said != "" {
		return said
	}
	return quoteMessage(m)
}

// quoteMessage returns ": " and the start of a message on one line. It masks whatever may be a secret, because the
// server may issue one that the run does not know.
func quoteMessage(m received) string {
	if !utf8.Valid(m.data) {
		return fmt.Sprintf(": %d bytes of binary data", len(m.data))
	}
	issued, _ := mask.ListSecrets(string(m.data))
	return httpx.ExtractServerMessage([]byte(": " + mask.Values(string(m.data), issued))) // with the colon, JSON and XML count as text
}

// removeGreeting returns the items of an expected message without the greeting. The greeting is the message itself or,
// if the message is a list, the first item that would have satisfied the step alone.
func (s *handshakeStep) removeGreeting(items []any, values exprEnv) []any {
	_, isList := expr.List(values.Data)
	for i, one := range items {
		alone, _ := s.Expect.Eval(exprEnv{Data: []any{one}, Resume: values.Resume})
		if isList && alone || reflect.DeepEqual(one, values.Data) {
			return slices.Concat(items[:i], items[i+1:])
		}
	}
	return items
}
