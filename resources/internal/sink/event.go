package sink

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base32"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/cloudevent"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/fence"
)

// eventSpec is the spec of a sink of type "event".
type eventSpec struct {
	remoteSpec

	Topic     string `json:"topic" holes:"filled"`      // see nameTemplate
	EventType string `json:"event_type" holes:"filled"` // likewise; if empty, an event has the type of its message
}

func defaultEvent() *eventSpec {
	return &eventSpec{remoteSpec: defaultRemote(metrics.SinkEvent, 100)}
}

func (e *eventSpec) check() error {
	topic := checkName("topic", e.Topic, func(example string) error { return checkTopic("topic", example) })
	if e.Topic == "" {
		topic = specs.Invalid("topic", "is missing; it names the topic to publish to")
	}
	return errors.Join(topic, checkName("event_type", e.EventType, checkType),
		specs.InvalidIf(e.Format == formatRaw, "format", `is "raw", which does not apply to events; remove it`))
}

// checkTopic validates a topic name and attributes the error to the given spec field.
func checkTopic(field, name string) error {
	err := events.CheckTopic(name)
	if err == nil {
		return nil
	}
	_, problem, _ := strings.Cut(err.Error(), "its topic ")
	return specs.Invalid(field, problem)
}

func (e *eventSpec) open(to Sink) target {
	return &eventTarget{to.set, e, e.compileName(), e.compileType()}
}

func (e *eventSpec) compileName() nameTemplate {
	name, _ := parseName(e.Topic, topicSyntax) // check has reported the error
	return name
}

// eventTarget publishes messages as events, for delivery by webhooks.
type eventTarget struct {
	set              *Set
	spec             *eventSpec
	topic, eventType nameTemplate
}

func (t *eventTarget) listNames() []*nameTemplate { return []*nameTemplate{&t.topic, &t.eventType} }

func (t *eventTarget) close() {}

// send implements target. It fails while one of the topics is full, and otherwise publishes the batch as events.
func (t *eventTarget) send(ctx context.Context, batch []Message) error {
	ctx, cancel := limit.WithTimeout(ctx, time.Duration(t.spec.Timeout), t.spec.timeoutError()).FixDeadline()
	defer cancel()
	topics, err := t.topic.expandAll(batch)
	if err != nil {
		return err
	}
	types, err := t.eventType.expandAll(batch)
	if err != nil {
		return err
	}
	if t.set.Full != nil {
		for _, topic := range slices.Compact(slices.Sorted(slices.Values(topics))) {
			if err := t.set.Full(ctx, topic); err != nil {
				return err
			}
		}
		if err := fence.Cause(ctx); err != nil { // the check may have taken a while
			return err
		}
	}
	all := make([]events.Event, len(batch))
	for i, m := range batch {
		all[i] = newEvent(topics[i], m)
		all[i].Type = chooseType(types[i], m)
	}
	return t.set.publishEvents(ctx, all, batch, t.set.Full != nil)
}

var topicSyntax = &nameSyntax{escape: expr.EscapeTopic, shortenAll: true}

// publishEvents publishes all, where all[i] was made from batch[i]. It returns a *refusalError for events that can
// never be published: invalid ones, oversized ones, and those whose ID belongs to a different event.
func (s *Set) publishEvents(ctx context.Context, all []events.Event, batch []Message, isAdmitted bool) error {
	var refused *refusalError
	for i, r := range s.Publish(ctx, all, isAdmitted) {
		switch {
		case r.Err == nil, errors.Is(r.Err, events.ErrConflict) && sameMessage(r.Found, all[i], batch[i]):
		case errors.Is(r.Err, events.ErrInvalid), errors.Is(r.Err, events.ErrTooLarge), errors.Is(r.Err, events.ErrConflict):
			if refused == nil {
				refused = &refusalError{}
			}
			refused.messages = append(refused.messages, batch[i])
			refused.err = fmt.Errorf("publish message %s of %s: %w", batch[i].ID, batch[i].Source, r.Err)
		default:
			// a retry deduplicates the events already published
			return fmt.Errorf("publish to topic %s: %w", all[i].Topic, r.Err)
		}
	}
	if refused != nil {
		return refused
	}
	return nil
}

// sameMessage reports whether two events with the same ID carry the same message. It ignores the time, the
// extensions and the type: the next holder may resend a message later, under another epoch and with another event_type,
// or dead-letter it for another reason. m is the message of b.
func sameMessage(a, b events.Event, m Message) bool {
	if m.IsChange {
		return a.Source == b.Source
	}
	return a.Source == b.Source && a.Subject == b.Subject && a.ContentType == b.ContentType &&
		bytes.Equal(bytes.TrimSpace(a.Data), bytes.TrimSpace(b.Data)) // white space around JSON is not stored
}

// idOf returns the ID under which m is delivered. The ID includes a hash of the resource, because many resources may
// feed one receiver. It is valid for every receiver, whatever ID the server gave the message.
func idOf(m Message) string {
	sum := sha256.Sum256([]byte(m.Source))
	return cloudevent.IDOf(strings.ToLower(base32.StdEncoding.EncodeToString(sum[:])[:12]) + "-" + m.ID)
}

// newEvent converts m into an event of the given topic.
func newEvent(topic string, m Message) events.Event {
	return events.Event{
		Topic: topic, ID: idOf(m), Type: m.Type, Source: m.Source, Subject: m.Subject, Time: m.Time,
		ContentType: cloudevent.ContentOf(m.ContentType, m.Data), Data: encodeRaw(m), // a webhook may send only the data
		Extensions: map[string]string{"drmepoch": strconv.FormatInt(m.Epoch, 10), "drmseq": strconv.FormatUint(m.Seq, 10), "drmnode": m.Node},
	}
}

// deadLetter publishes abandoned messages to the dead-letter topic, with reason in the drmerror extension. It retries
// until etcd has stored them or ctx ends, and returns the messages that can never be published.
func (s Sink) deadLetter(ctx context.Context, lost []Message, reason error) ([]Message, error) {
	all, shown := make([]events.Event, len(lost)), s.tokens.Secrets.Hide(reason.Error())
	for i, m := range lost {
		all[i] = newEvent(s.spec.DeadLetter.Topic, m)
		all[i].Extensions["drmerror"] = shown
		if scan.CheckDepth(m.Data) != nil && scan.Valid(m.Data) { // the log would refuse it as JSON
			all[i].ContentType = cloudevent.ContentText
		}
	}
	backoff := s.spec.backoff()
	for fence.Cause(ctx) == nil {
		err := s.set.publishEvents(ctx, all, lost, false)
		if err == nil {
			return nil, nil
		}
		if r, ok := err.(*refusalError); ok { //nolint:errorlint // it is never wrapped
			return r.messages, r.err
		}
		s.onAttempt(fmt.Errorf("publish dead letters: %w", err))
		s.awaitRetry(ctx, backoff.Next(0), nil)
	}
	return nil, fence.Cause(ctx)
}
