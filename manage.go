package drm

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/control"
)

// Put creates a resource or replaces its spec. One process that handles the kind will run it; a new spec restarts the
// handler, and an identical one changes nothing. Put works without Run. If this node has a handler for the kind, the
// handler validates the spec first.
//
// kind and id must pass [CheckID]. A string, []byte or json.RawMessage is taken as JSON, nil is an empty object, and
// any other spec is encoded with encoding/json. The result must be an object of at most 1,532 KiB, nested at most 256
// levels deep.
//
// drm itself reads four top-level fields of every spec, and a change of the last three doesn't restart the handler.
// Give your own fields other names, or nest them.
//
//	"paused":   true              the resource is stopped
//	"weight":   5                 its load, from 1 to 1000
//	"requires": {"disk": "ssd"}   Options.Labels that the holder must have
//	"prefers":  {"disk": "ssd"}   Options.Labels that the holder should have
func (n *Node) Put(ctx context.Context, kind, id string, spec any) error {
	key, err := control.ParseKey(kind, id)
	if err != nil {
		return fmt.Errorf("put: %w", err)
	}
	text, err := encodeSpec(spec)
	if err != nil {
		return fmt.Errorf("put %s: %w", key, err)
	}
	return n.core().Control().PutIfChanged(ctx, key, text)
}

// CheckID returns an error unless id can name a resource or a kind: it has 1 to 256 ASCII letters, digits and
// . _ - ~ : @ + =, and is not "." or "..". Use it to leave out a bad ID before [Node.Sync], which would reject the whole
// list. To use other IDs, such as "auth0|123", encode them reversibly:
//
//	id = strings.ReplaceAll(url.QueryEscape(id), "%", "=") // auth0=7C123
func CheckID(id string) error { return cluster.CheckID(id) }

// Sync makes the resources of a kind exactly those in specs, which maps IDs to specs as [Node.Put] takes them. It
// creates and updates resources in batches, and then removes all others of the kind, whoever created them. An empty map
// removes them all, so don't call Sync if reading your list has failed. Sync works without Run.
//
// A resource that Sync has removed keeps its saved values for ten minutes, and gets them back if it is put again with
// the same spec. [Node.Remove] deletes them at once.
//
// Unchanged resources are not written; white space and the order of top-level fields don't count. A paused resource
// gets its new spec and stays paused, unless Sync itself paused it with "paused": true.
//
// If an ID or spec is invalid, Sync writes nothing and the error names it. After any other error some batches may have
// been written; call Sync again. Several processes may sync the same list concurrently. If their lists can differ, call
// Sync from a [Node.Singleton], so that an old list can't overwrite a new one.
func (n *Node) Sync(ctx context.Context, kind string, specs map[string]any) error {
	encoded := make(map[string][]byte, len(specs))
	for id, spec := range specs {
		text, err := encodeSpec(spec)
		if err != nil {
			return fmt.Errorf("sync %s: nothing was written: %.300q: %w", kind, id, err)
		}
		encoded[id] = text
	}
	if err := n.core().Control().Sync(ctx, kind, encoded); err != nil {
		return fmt.Errorf("sync %s: %w", kind, err)
	}
	return nil
}

// encodeSpec returns a spec as JSON, as Put describes.
func encodeSpec(spec any) (text []byte, err error) {
	switch spec := spec.(type) {
	case string:
		text = []byte(spec)
	case []byte:
		text = spec
	default:
		text, err = json.Marshal(spec)
	}
	switch {
	case err != nil:
		return nil, err
	case !json.Valid(text):
		return nil, fmt.Errorf("%.60q is not JSON", text)
	case string(bytes.TrimSpace(text)) == "null":
		return []byte("{}"), nil
	}
	return text, nil
}

// Retry makes the holder of a troubled resource try again now, as drm retry does. That ends a backoff, the delay of
// [RetryAfter] and the effect of [Permanent]. Retry doesn't wait for the attempt, and has no effect on a resource that
// is healthy or invalid. The error matches [ErrNotFound] if the resource doesn't exist. Retry works without Run.
//
// A resource that is done runs again with its saved values. Retry then waits until the holder has accepted that, and
// returns an error if there is no holder.
func (n *Node) Retry(ctx context.Context, kind, id string) error {
	key, err := control.ParseKey(kind, id)
	if err != nil {
		return fmt.Errorf("retry: %w: %w", ErrNotFound, err)
	}
	_, err = n.core().Control().Retry(ctx, key)
	return err
}

// Remove removes a resource and its saved values. It doesn't wait for the handler to stop. Removing a resource that
// doesn't exist is not an error.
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

// Publish publishes events to topics, for webhooks in any process to deliver. It returns a receipt for each event, and
// the first error among them. While etcd is unreachable, Publish retries until ctx ends.
//
// Give an event an id with [events.Event.SetID] to make publishing it again harmless: while the first is retained, the
// second is ignored, and its receipt has Duplicate set. Other content under that id fails with events.ErrConflict.
//
// With the built-in kinds, an event is refused with events.ErrFull while its topic's backlog exceeds
// kinds.Options.MaxBacklog or its share of the event log's budget, or etcd is nearly full. Publish it again later.
func (n *Node) Publish(ctx context.Context, all ...events.Event) ([]events.Receipt, error) {
	receipts := n.core().Control().Publish(ctx, all)
	for _, r := range receipts {
		if r.Err != nil {
			return receipts, fmt.Errorf("publish: %w", r.Err)
		}
	}
	return receipts, nil
}

// ErrNotFound is matched by the error about a resource or a schedule that doesn't exist.
var ErrNotFound = cluster.ErrNoResource

// Status describes a resource: its spec, its holder and its health.
type Status struct {
	Kind, ID string
	Spec     json.RawMessage
	Holder   string    // ID of the node that holds the resource; empty if none does
	Address  string    // the holder's Options.Address
	Since    time.Time // when the holder got the resource, by the holder's clock; zero if unknown
	Epoch    int64     // the holder's Resource.Epoch
	// Phase is "pending", "paused", "running", "troubled" or "done", as in drm get and the HTTP API. After four seconds
	// without contact to etcd, Get and Watch report held resources as "unknown", with their last known holder. While
	// etcd has raised an alarm, the resources of other nodes are "unknown" too.
	Phase string
	// State is the state that the handler has passed to Report, a word such as "failed" while the resource is troubled,
	// "quarantined" after [Permanent], or "running". Without a holder it is "paused" or "pending".
	State  string
	Reason string // the error of a troubled resource, or why the resource has no holder
	// Removed is set by Watch for a resource that no longer exists. Only Kind, ID and the last Spec are set with it.
	Removed bool
}

// Get returns the status of a resource, or an error that matches [ErrNotFound].
//
// While Run is running, Get answers from memory, so it can be called for every request that a server handles. The first
// call loads all resources of the cluster, and a watch keeps them up to date. Get always reflects this node's own Put,
// Sync and Remove; changes by other processes arrive moments later. Without Run, each call lists the cluster in etcd.
//
// The resource may move at any time, so use the result for routing and display. Only [Resource.Err] reports whether
// this process may act for a resource.
func (n *Node) Get(ctx context.Context, kind, id string) (Status, error) {
	key, err := control.ParseKey(kind, id)
	if err != nil {
		return Status{}, fmt.Errorf("get: %w: %w", ErrNotFound, err)
	}
	entry, err := n.core().Control().Get(ctx, key)
	if err != nil {
		return Status{}, fmt.Errorf("get: %w", err)
	}
	return newStatus(entry.Resource, entry.Spec.Value), nil
}

// List returns the resources of a kind, or of all kinds if kind is empty, ordered by kind and ID. It reads etcd, and
// works without Run.
func (n *Node) List(ctx context.Context, kind string) ([]Status, error) {
	c := n.core().Control()
	snapshot, err := c.Snapshot(ctx)
	if err != nil {
		return nil, fmt.Errorf("list resources: %w", err)
	}
	reports, err := c.Resources(ctx, snapshot, kind)
	if err != nil {
		return nil, fmt.Errorf("list resources: %w", err)
	}
	specs, err := c.Specs(ctx, kind)
	if err != nil {
		return nil, fmt.Errorf("list resources: %w", err)
	}
	list := make([]Status, 0, len(reports))
	for _, r := range reports {
		if spec, exists := specs[r.Key]; exists {
			list = append(list, newStatus(r, spec))
		}
	}
	return list, nil
}

// Watch yields the resources of a kind, or of all kinds if kind is empty, as List would return them. It then yields a
// resource again each time its status changes, and with Removed set when it is removed. Changes that etcd delivers
// together are merged. Watch works without Run, and a slow loop body delays only this watch.
//
// Watch continues through an outage of etcd. It ends without an error when ctx ends. If the node is closed or etcd
// denies access, it yields that error and ends.
func (n *Node) Watch(ctx context.Context, kind string) iter.Seq2[Status, error] {
	return func(yield func(Status, error) bool) {
		if err := cluster.CheckID(kind); err != nil && kind != "" {
			yield(Status{}, fmt.Errorf("watch resources: kind: %w", err))
			return
		}
		err := n.core().Control().Follow(ctx, kind, func(m *control.Mirror) bool {
			for _, entry := range m.Changed {
				status := newStatus(entry.Resource, entry.Spec.Value)
				status.Removed = entry.Removed
				if ctx.Err() != nil || !yield(status, nil) {
					return false
				}
			}
			return true
		})
		if err != nil && ctx.Err() == nil {
			yield(Status{}, fmt.Errorf("watch resources: %w", err))
		}
	}
}

// newStatus converts the control layer's report of a resource to a Status.
func newStatus(r control.Resource, spec []byte) Status {
	s := Status{
		Kind: r.Kind, ID: r.ID, Spec: bytes.Clone(spec), Holder: r.Holder, Address: r.Address, Since: r.Since, Epoch: r.Epoch,
		Phase: string(r.Phase), State: r.RunningState(), Reason: r.Error,
	}
	if r.Phase == control.Paused {
		s.State = s.Phase
	} else if r.Pending != nil {
		s.Reason = r.Pending.Detail
	}
	return s
}
