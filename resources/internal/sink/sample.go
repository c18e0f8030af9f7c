package sink

import (
	"context"
	"fmt"
	"net/http"

	"github.com/drm-cluster/drm/resources/internal/sample"
)

// sampleSpec wraps the sink of a spec that is tried on a sample. It is its own target, which encodes messages as the
// wrapped sink does, and adds them to the report.
type sampleSpec struct {
	targetSpec
	run *sample.Run
	to  Sink

	name      nameTemplate // zero if the sink has no subject, stream, channel or topic
	eventType nameTemplate // zero unless the sink is event
}

func (s *sampleSpec) open(to Sink) target {
	s.to = to
	if named, ok := s.targetSpec.(interface{ compileName() nameTemplate }); ok {
		s.name = named.compileName()
	}
	if spec, ok := s.targetSpec.(*eventSpec); ok {
		s.eventType = spec.compileType()
	}
	s.name.members, s.eventType.members = nil, nil // a failing expression is shown with the whole message
	s.run.Observe(map[string]any{"sink": s.name, "sink.event_type": s.eventType})
	return s
}

func (s *sampleSpec) listNames() []*nameTemplate { return []*nameTemplate{&s.name, &s.eventType} }

func (s *sampleSpec) close() {}

// send implements target. An error goes to the report, because a retry would only repeat it.
func (s *sampleSpec) send(ctx context.Context, batch []Message) error {
	if spec, ok := s.targetSpec.(*httpSpec); ok { // package httpclient records the request
		s.run.Fail(spec.open(s.to).send(ctx, batch))
		return nil
	}
	for _, m := range batch {
		s.run.Fail(s.recordMessage(m))
	}
	return nil
}

// recordMessage adds a message and its destination to the report.
func (s *sampleSpec) recordMessage(m Message) error {
	name, err := s.name.expand(m)
	if err != nil {
		return err
	}
	to, header := s.shared().Type, http.Header{}
	body, err := s.shared().appendLines(nil, []Message{m})
	switch spec := s.targetSpec.(type) {
	case *fileSpec:
		to += " " + spec.expandPath(m)
	case *receiveSpec:
		body = m.Data
	case *eventSpec:
		filled, err := s.eventType.expand(m)
		if err != nil {
			return err
		}
		e := newEvent(name, m)
		to, body = fmt.Sprintf("topic %s, event %s of type %s", e.Topic, e.ID, chooseType(filled, m)), e.Data
	case *natsSpec:
		msg, err := (&natsTarget{spec: spec, subject: s.name}).newMsg(m, name)
		if err != nil {
			return err
		}
		to, header, body = to+" subject "+msg.Subject, http.Header(msg.Header), msg.Data
	case *redisSpec:
		_, body, err = spec.encode(m)
		for _, arg := range (&redisTarget{spec: spec}).command(m, name, nil) {
			if _, isBody := arg.([]byte); isBody {
				arg = "…"
			}
			to += fmt.Sprint(" ", arg)
		}
	}
	if err == nil {
		s.run.AddRequest("output", to, header, "", body)
	}
	return err
}
