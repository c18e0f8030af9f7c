package control

import (
	"context"

	"github.com/drm-cluster/drm/events"
)

// CheckTopicRoom returns an error that matches events.ErrFull while a topic takes no more events.
func (c *Client) CheckTopicRoom(ctx context.Context, topic string) error {
	if c.cfg.TopicFull == nil {
		return nil
	}
	if err := c.cfg.TopicFull(ctx, topic); err != nil {
		return fullError{err}
	}
	return nil
}

type fullError struct{ error }

func (e fullError) Unwrap() []error { return []error{e.error, events.ErrFull} }

// Publish publishes events and returns a receipt for each. Events of a topic that is full are refused; the others are
// published.
func (c *Client) Publish(ctx context.Context, all []events.Event) []events.Receipt {
	receipts := make([]events.Receipt, len(all))
	room := map[string]error{}
	var admitted []events.Event
	for i, e := range all {
		if _, checked := room[e.Topic]; !checked {
			room[e.Topic] = c.CheckTopicRoom(ctx, e.Topic)
		}
		receipts[i] = events.Receipt{ID: e.ID, Err: room[e.Topic]}
		if room[e.Topic] == nil {
			admitted = append(admitted, e)
		}
	}
	published := c.PublishAdmitted(ctx, admitted)
	for i := range receipts {
		if receipts[i].Err == nil {
			receipts[i], published = published[0], published[1:]
		}
	}
	return receipts
}

// PublishAdmitted is Publish for events whose topics have passed CheckTopicRoom.
func (c *Client) PublishAdmitted(ctx context.Context, all []events.Event) []events.Receipt {
	return c.cfg.Publish(ctx, all, c.cfg.TopicFull != nil)
}
