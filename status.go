package drm

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
)

// ErrNotFound is matched by the errors of [Node.Get] and [Node.Retry] if the resource doesn't exist.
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
	// without contact to etcd, Get and Watch report held resources as "unknown", with their last known holder.
	Phase string
	// State is the state that the handler has passed to Report, a word such as "failed" while the resource is troubled,
	// or "running". Without a holder it is "paused" or "pending".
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
// The resource may move at any time, so use the result for routing and display. Only [Resource.Err] says whether this
// process may act for a resource.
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
