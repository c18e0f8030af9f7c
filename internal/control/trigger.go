package control

import (
	"context"
	"errors"
	"fmt"

	"github.com/drm-cluster/drm/cluster"
)

// TriggerName is the name of the request for a poll. It has one key, so that any number of them cause one poll.
const TriggerName = "trigger"

// ErrNotTriggerable means that a resource would not poll.
var ErrNotTriggerable = errors.New("can't be triggered")

// IsPolled reports whether the resources of a kind poll.
func IsPolled(kind string) bool { return kind == "http_poll" || kind == "source" }

// Trigger asks the current or next holder of a resource to poll now, and doesn't wait for that. It returns the report
// from before the request. The error may be cluster.ErrNoResource or ErrNotTriggerable.
func (c *Client) Trigger(ctx context.Context, key cluster.Key) (Resource, error) {
	refuse := func(reason string) error { return fmt.Errorf("%s %w: %s", key, ErrNotTriggerable, reason) }
	r, spec, err := c.Detail(ctx, key, nil, 0)
	switch {
	case err != nil:
		return r, err
	case !IsPolled(key.Kind):
		return r, refuse("only the kinds http_poll and source poll")
	case isPaused(spec.Value):
		return r, refuse("it is paused; see drm resume")
	}
	_, err = c.commitWrites(ctx, cluster.Op{Path: cluster.AskPath(key, TriggerName), Value: []byte(`{"do":"trigger"}`)})
	return r, err
}
