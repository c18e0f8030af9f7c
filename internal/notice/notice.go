// Package notice implements the notify field of all kinds: it publishes an event when a resource starts to fail and
// when it recovers.
//
//	conditions ─▶ Watcher ─┐
//	                       ├─▶ Outbox ─▶ store as pending ─▶ publish ─▶ store as published
//	webhook attempts ──────┘
//
// The last notice is stored under the epoch, at status-notices/<kind>/<id>. The next holder doesn't repeat a
// notice, and publishes a pending one under the same ID. A healthy resource costs one read for each run, and neither a
// write nor an idle goroutine.
package notice

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/state"
)

// Spec is the notify field of a spec.
type Spec struct {
	Topic string `json:"topic"` // empty: no notices
}

// Check validates the field.
func (s *Spec) Check() error { return CheckTopic("notify.topic", s.Topic) }

// CheckTopic validates a field that optionally names a topic.
func CheckTopic(field, topic string) error {
	return resources.WrongIf(topic != "" && events.CheckTopic(topic) != nil, field, "is not the name of a topic; it has letters, digits and . _ -")
}

// The types of notices. The type of the event is drm.<kind>.<type>.
const (
	Failing    = "failing"
	AuthFailed = "auth_failed"
	Disabled   = "disabled"
	Recovered  = "recovered"
	DeadLetter = "dead_letter"
)

// Data is the data of a notice.
type Data struct {
	Resource string    `json:"resource"`
	State    string    `json:"state"`
	Since    time.Time `json:"since"` // when the failure began
	Reason   string    `json:"reason,omitempty"`

	// The topic/id, type and data of a dead letter.
	Event string `json:"event,omitempty"`
	Type  string `json:"type,omitempty"`
	Data  any    `json:"data,omitempty"`
}

// NewEvent returns the event of a notice about the resource key.
func NewEvent(key cluster.Key, topic, typ, id string, d Data) events.Event {
	d.Resource = key.String()
	data, _ := resources.EncodeJSON(d) // d.Data was parsed from JSON or is text
	return events.Event{
		Topic: topic, ID: events.IDOf(id), Type: "drm." + key.Kind + "." + typ, Source: "drm/" + d.Resource, Time: d.Since,
		ContentType: "application/json", Data: data,
	}
}

// Notifier holds the dependencies that the notices of a node share.
type Notifier struct {
	Book    *state.Book
	Publish func(context.Context, []events.Event) []events.Receipt // nil: the node has no topics
	Log     *slog.Logger
}

var errNoTopics = errors.New("this program has no topics")

// PublishEvent publishes e, unless an earlier holder has published an event with its ID.
func (n *Notifier) PublishEvent(ctx context.Context, e events.Event) error {
	if n.Publish == nil {
		return errNoTopics
	}
	if err := n.Publish(ctx, []events.Event{e})[0].Err; !errors.Is(err, events.ErrConflict) {
		return err
	}
	return nil
}
