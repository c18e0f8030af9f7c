package drm

import (
	"context"
	"errors"
	"fmt"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/control"
)

// Put has exactly one process hold a resource from now on, one that handles its kind; or, if it is held already, under
// a new spec. A spec is encoded as a JSON object, nil as an empty one; json.RawMessage and []byte are taken as JSON.
// Putting the spec that a resource has already changes nothing.
// Some fields mean the same for every kind: "paused", "weight", "requires" and "prefers". Run need not go on here.
func (n *Node) Put(ctx context.Context, kind, id string, spec any) error {
	key, err := control.ParseKey(kind, id)
	if err != nil {
		return fmt.Errorf("put: %w", err)
	}
	if spec == nil {
		spec = struct{}{}
	}
	text, err := asJSON(spec)
	if err != nil {
		return fmt.Errorf("put %s: %w", key, err)
	}
	return n.core().Control().PutIfChanged(ctx, key, text)
}

// Remove has nobody hold a resource any more, and forgets its saved values. One that isn't there is no error.
func (n *Node) Remove(ctx context.Context, kind, id string) error {
	key, err := control.ParseKey(kind, id)
	if err != nil {
		return fmt.Errorf("remove: %w", err)
	}
	if err := n.core().Control().Remove(ctx, key); !errors.Is(err, cluster.ErrNoResource) {
		return err
	}
	return nil
}

// Publish publishes events to topics, and returns how each fared: webhooks deliver them, of whatever process.
//
// With the built-in kinds, an event is refused with events.ErrFull while its topic's backlog exceeds
// kinds.Options.MaxBacklog, or etcd is nearly full. Publish it again later.
func (n *Node) Publish(ctx context.Context, all ...events.Event) ([]events.Receipt, error) {
	receipts := n.core().Control().Publish(ctx, all)
	for _, r := range receipts {
		if r.Err != nil {
			return receipts, fmt.Errorf("publish: %w", r.Err)
		}
	}
	return receipts, nil
}
