package drm

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/callback"
	"github.com/drm-cluster/drm/lease"
)

// maxSpec is how many bytes a spec may have: etcd takes 1.5 MiB in a request.
const maxSpec = 1 << 20

// Put has exactly one process hold a resource from now on, one that handles its kind; or, if it is held already, under
// a new spec. A spec is encoded as a JSON object, nil as an empty one; json.RawMessage and []byte are taken as JSON.
// Putting the spec that a resource has already changes nothing.
// Some fields mean the same for every kind: "paused", "weight", "requires" and "prefers". Run need not go on here.
func (n *Node) Put(ctx context.Context, kind, id string, spec any) error {
	key, err := resourceKey(kind, id)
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
	if len(text) > maxSpec {
		return fmt.Errorf("put %s: its spec has %d bytes; %d is the most", key, len(text), maxSpec)
	}
	if _, err := cluster.ReadShared(text); err != nil {
		return fmt.Errorf("put %s: %w", key, err)
	}
	if handler := n.handlers[kind]; handler != nil {
		if err := callback.Await(ctx, "Check", func() error { return handler.Check(text) }); err != nil {
			return fmt.Errorf("put %s: %w", key, err)
		}
	}
	switch found, err := n.store.Read(ctx, cluster.ResourcePath(key)); {
	case errors.Is(err, cluster.ErrRefused): // a user who may only write
	case err != nil:
		return fmt.Errorf("put %s: %w", key, err)
	case !found[0].Deleted && found[0].Lease == 0 && bytes.Equal(found[0].Value, text):
		return nil
	}
	return n.commit(ctx, "put", key, cluster.Op{Path: cluster.ResourcePath(key), Value: text})
}

// Remove has nobody hold a resource any more. What was saved of it is forgotten. One that isn't there is no error.
func (n *Node) Remove(ctx context.Context, kind, id string) error {
	key, err := resourceKey(kind, id)
	if err != nil {
		return fmt.Errorf("remove: %w", err)
	}
	if err := n.commit(ctx, "remove", key, cluster.Op{Path: cluster.ResourcePath(key), Delete: true}); err != nil {
		return err
	}
	// Its holder forgets what was saved; without one it is done here.
	var ops []cluster.Op
	below := cluster.StatePath(key, savedDir)
	err = n.store.List(ctx, lease.Range{Below: below, KeysOnly: true}, func(b cluster.Batch) error {
		for _, r := range b.Records {
			ops = append(ops, cluster.Op{If: []cluster.Guard{{Path: cluster.ClaimPath(key)}}, Path: r.Path, Delete: true})
		}
		return nil
	})
	for err == nil && len(ops) > 0 {
		some := ops[:min(len(ops), cluster.MaxCommit)]
		ops = ops[len(some):]
		_, err = n.store.Commit(ctx, some)
	}
	if err != nil {
		return fmt.Errorf("forget what was saved of %s: %w", key, err)
	}
	return nil
}

func (n *Node) commit(ctx context.Context, what string, key cluster.Key, op cluster.Op) error {
	if _, err := n.store.Commit(ctx, []cluster.Op{op}); err != nil {
		return fmt.Errorf("%s %s: %w", what, key, err)
	}
	return nil
}

func resourceKey(kind, id string) (cluster.Key, error) {
	key := cluster.Key{Kind: kind, ID: id}
	if err := cluster.CheckID(kind); err != nil {
		return key, fmt.Errorf("kind: %w", err)
	}
	return key, cluster.CheckID(id)
}

// Publish publishes events to topics, and returns how each fared: webhooks deliver them, of whatever process.
func (n *Node) Publish(ctx context.Context, all ...events.Event) ([]events.Receipt, error) {
	if n.parts.Publisher == nil {
		return nil, fmt.Errorf("publish: there are no topics in memory")
	}
	receipts := n.parts.Publish(ctx, all)
	for _, r := range receipts {
		if r.Err != nil {
			return receipts, fmt.Errorf("publish: %w", r.Err)
		}
	}
	return receipts, nil
}
