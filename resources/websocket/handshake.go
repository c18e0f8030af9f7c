package websocket

import (
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"time"

	"github.com/drm-cluster/drm/internal/feed/pipeline"
	"github.com/drm-cluster/drm/resources"
)

// establish runs the spec's handshake steps and then subscribes or resumes. The connection counts as connected
// afterwards.
func (s *session) establish() error {
	resuming := s.resume.willResume(s.spec) // evaluate now, because the handshake may capture values
	s.resumed, s.transport.watermark.Replays = resuming, resuming || s.acks != nil
	s.awaitEvidence()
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
		s.established = true
		return err
	}
	if !resuming {
		if err := s.subscribeHTTP(greeting); err != nil {
			return err
		}
	}
	s.established = true
	return s.subscribe()
}

// subscribeHTTP makes the subscribe_http requests. A 409, meaning that the subscription exists, is not an error.
func (s *session) subscribeHTTP(greeting any) error {
	for i := range s.spec.Requests {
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
	var verdict tokenVerdict // applies if the step fails
	for {
		m, values, err := s.readMessage()
		if isTimeout(err) && s.writeFailure.Load() == nil {
			cause := newFailure(pipeline.RetryBackoff, "handshake[%d]: the expected message did not arrive within %s", i, timeout)
			if exprErr != nil {
				cause.Err = fmt.Errorf("%w; its expression failed: %w", cause.Err, exprErr)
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
				return nil, newFailure(pipeline.RetryNever, "handshake[%d]: the server sent a message that matches fatal; see secrets, headers and auth%s", i, resources.Said(m.data))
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

// removeGreeting returns the items of an expected message without the greeting. The greeting is the message itself or,
// if the message is a list, the first item that would have satisfied the step alone.
func (s *handshakeStep) removeGreeting(items []any, values exprEnv) []any {
	_, isList := resources.List(values.Data)
	for i, one := range items {
		alone, _ := s.Expect.Eval(exprEnv{Data: []any{one}, Resume: values.Resume})
		if isList && alone || reflect.DeepEqual(one, values.Data) {
			return slices.Concat(items[:i], items[i+1:])
		}
	}
	return items
}
