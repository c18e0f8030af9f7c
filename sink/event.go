package sink

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base32"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/resources"
)

// eventSpec is {"type": "event", …}.
type eventSpec struct {
	remote

	Topic string `json:"topic"` // may hold {kind} and {id}
}

func defaultEvent() *eventSpec { return &eventSpec{remote: defaultRemote(resources.SinkEvent, 100)} }

func (e *eventSpec) check() error {
	topic := checkFill("topic", e.Topic)
	switch {
	case e.Topic == "":
		topic = resources.Wrong("topic", "is missing; it names the topic to publish to")
	case topic == nil:
		topic = checkTopic("topic", fill(e.Topic, Message{Source: "drm/kind/id"}))
	}
	return errors.Join(topic, resources.WrongIf(e.Format == formatRaw, "format", `is "raw", but an event is what it is; leave it out`))
}

// checkTopic says what is wrong with the name of a topic that a field has.
func checkTopic(field, name string) error {
	err := events.CheckTopic(name)
	if err == nil {
		return nil
	}
	_, problem, _ := strings.Cut(err.Error(), "its topic ")
	return resources.Wrong(field, problem)
}

func (e *eventSpec) open(set *Set) target { return &topic{set, e} }

var errNoEvents = errors.New("publish events: this program has not been given a log of events")

// topic publishes messages as events, which webhooks deliver.
type topic struct {
	set  *Set
	spec *eventSpec
}

func (t *topic) close() {}

func (t *topic) send(ctx context.Context, batch []Message) error {
	ctx, cancel := resources.WithTimeout(ctx, time.Duration(t.spec.Timeout), t.spec.late())
	defer cancel()
	if t.set.full != nil {
		if err := t.set.full(ctx, topicOf(t.spec.Topic, batch[0])); err != nil {
			return err
		}
		if err := resources.Cause(ctx); err != nil { // that may have taken a while
			return err
		}
	}
	all := make([]events.Event, len(batch))
	for i, m := range batch {
		all[i] = event(topicOf(t.spec.Topic, m), m)
	}
	return t.set.announce(ctx, all, batch)
}

// topicOf fills the name of a topic. What ids of resources may have and topics may not becomes an underscore.
func topicOf(name string, m Message) string { return events.TopicOf(fill(name, m)) }

// announce publishes events, each made of the message beside it. What can't be published, ever, is refused.
func (s *Set) announce(ctx context.Context, all []events.Event, batch []Message) error {
	if s.publish == nil {
		return errNoEvents
	}
	var refused *refusal
	for i, r := range s.publish(ctx, all) {
		switch {
		case r.Err == nil, errors.Is(r.Err, events.ErrConflict) && sameMessage(r.Found, all[i]):
		case errors.Is(r.Err, events.ErrInvalid), errors.Is(r.Err, events.ErrTooLarge), errors.Is(r.Err, events.ErrConflict):
			if refused == nil {
				refused = &refusal{}
			}
			refused.messages = append(refused.messages, batch[i])
			refused.err = fmt.Errorf("publish message %s of %s: %w", batch[i].ID, batch[i].Source, r.Err)
		default:
			return fmt.Errorf("publish to topic %s: %w", all[i].Topic, r.Err) // those that were published are duplicates the next time
		}
	}
	if refused != nil {
		return refused
	}
	return nil
}

// sameMessage tells whether two events with one id are the same message. After a takeover the next holder may have sent
// it again, at another time and under another epoch, or given it up for another reason.
func sameMessage(a, b events.Event) bool {
	return a.Type == b.Type && a.Source == b.Source && a.Subject == b.Subject && a.ContentType == b.ContentType &&
		bytes.Equal(bytes.TrimSpace(a.Data), bytes.TrimSpace(b.Data)) // white space around JSON is not kept
}

// idOf returns an id that includes the resource, since many may feed one receiver, and that every receiver can take,
// whatever the server has called the message.
func idOf(m Message) string {
	sum := sha256.Sum256([]byte(m.Source))
	return events.IDOf(strings.ToLower(base32.StdEncoding.EncodeToString(sum[:])[:12]) + "-" + m.ID)
}

// event makes an event of a message.
func event(topic string, m Message) events.Event {
	return events.Event{
		Topic: topic, ID: idOf(m), Type: m.Type, Source: m.Source, Subject: m.Subject, Time: m.Time,
		ContentType: resources.ContentOf(m.ContentType, m.Data), Data: m.Data,
		Extensions: map[string]string{"drmepoch": strconv.FormatInt(m.Epoch, 10), "drmseq": strconv.FormatUint(m.Seq, 10), "drmnode": m.Node},
	}
}

// bury publishes messages that were given up, with the reason, until etcd has them or ctx ends. It returns those that
// can't even be published.
func (s Sink) bury(ctx context.Context, lost []Message, why error) ([]Message, error) {
	all := make([]events.Event, len(lost))
	for i, m := range lost {
		all[i] = event(s.of.DeadLetter.Topic, m)
		all[i].Extensions["drmerror"] = why.Error()
	}
	backoff := s.of.backoff()
	for resources.Cause(ctx) == nil {
		err := s.set.announce(ctx, all, lost)
		if err == nil {
			return nil, nil
		}
		if r, ok := err.(*refusal); ok { //nolint:errorlint // it is never wrapped
			return r.messages, r.err
		}
		s.trouble(fmt.Errorf("publish what was given up: %w", err))
		if err := resources.Wait(ctx, backoff.Next(0)); err != nil {
			return nil, err
		}
	}
	return nil, resources.Cause(ctx)
}
