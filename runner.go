package drm

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/callback"
	"github.com/drm-cluster/drm/state"
)

// runner is a Handler as package cluster has it.
type runner struct {
	node    *Node
	handler Handler
}

// Check implements cluster.Runner.
func (r *runner) Check(spec json.RawMessage) error {
	if checker, ok := r.handler.(interface{ Check(json.RawMessage) error }); ok {
		return checker.Check(spec)
	}
	return nil
}

// Run implements cluster.Runner.
func (r *runner) Run(ctx context.Context, c cluster.Claim) error {
	resource := &Resource{
		Kind: c.Key.Kind, ID: c.Key.ID, Epoch: c.Epoch, Spec: c.Spec,
		run: ctx, held: c.Held, report: c.Report, page: r.node.parts.Book.Page(c), turn: make(chan struct{}, 1),
	}
	defer resource.page.Close()
	err := callback.Call("Hold", func() error { return r.handler.Hold(ctx, resource) })
	if errors.Is(context.Cause(ctx), cluster.ErrUnwanted) {
		r.forget(resource)
	}
	return err
}

// forget deletes what was saved of a resource that was removed: one that is put under its name later is another.
func (r *runner) forget(resource *Resource) {
	ctx, cancel := context.WithTimeout(resource.held, 500*time.Millisecond)
	defer cancel()
	key := cluster.Key{Kind: resource.Kind, ID: resource.ID}
	spec, err := r.node.store.Read(ctx, cluster.ResourcePath(key))
	if err != nil || !spec[0].Deleted {
		return // it is only paused
	}
	found, err := resource.loadAll(ctx)
	var gone []state.Change
	for _, record := range found {
		if strings.HasPrefix(record.Name, savedDir) && len(gone) < state.MaxChanges {
			gone = append(gone, state.Change{Name: record.Name, Delete: true})
		}
	}
	if err == nil && len(gone) > 0 {
		err = resource.write(ctx, "forget", gone...)
	}
	if err != nil {
		r.node.log.Warn("what was saved of a removed resource is still there", "kind", key.Kind, "resource", key.ID, "err", err)
	}
}
