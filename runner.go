package drm

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/callback"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/state"
)

// runner adapts a Handler to cluster.Runner.
type runner struct {
	node    *node.Node
	handler Handler
}

// newRunner returns the runner for h, or nil if h is nil.
func (n *Node) newRunner(h Handler) cluster.Runner {
	if f, ok := h.(HandlerFunc); h == nil || ok && f == nil {
		return nil
	}
	return &runner{n.core(), h}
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
	r.node.Control().RequireRevision(c.Epoch)
	return r.node.Sandbox().Call(ctx, func(ctx context.Context) error { return r.callHandler(ctx, c) })
}

func (r *runner) callHandler(ctx context.Context, c cluster.Claim) error {
	resource := &Resource{
		Kind: c.Key.Kind, ID: c.Key.ID, Epoch: c.Epoch, Spec: c.Spec,
		node: r.node, claim: c, run: ctx, held: c.Held, page: r.node.Book().Page(c), turn: make(chan struct{}, 1),
	}
	defer resource.page.Close()
	defer r.node.Reporter().Set(c.Key, c.Epoch, "")
	err := callback.Call("Hold", func() error { return r.handler.Hold(ctx, resource) })
	if cause := context.Cause(ctx); errors.Is(cause, cluster.ErrUnwanted) || errors.Is(cause, cluster.ErrChanged) {
		if err := resource.forgetIfRemoved(); err != nil {
			r.node.Log().Warn("what was saved of a removed resource may still be there", "kind", c.Key.Kind, "resource", c.Key.ID, "err", err)
		}
	}
	return err
}

// forgetIfRemoved deletes the saved values if the resource was removed during this run, even if it was put again. The
// handler may have saved some as it stopped, which whoever removed the resource could not delete.
func (r *Resource) forgetIfRemoved() error {
	ctx, cancel := context.WithTimeout(r.held, 500*time.Millisecond)
	defer cancel()
	began := max(r.claim.Epoch, r.claim.SpecRev) // SpecRev alone is too old if the run has the last good spec
	if removed, err := r.node.Control().CreatedAfter(ctx, r.claim.Key, began); !removed {
		return err
	}
	found, err := r.loadAll(ctx)
	var deletions []state.Change
	for _, record := range found {
		if strings.HasPrefix(record.Name, control.SavedDir) {
			deletions = append(deletions, state.Change{Name: record.Name, Delete: true})
		}
	}
	for batch := range slices.Chunk(deletions, state.MaxChanges) {
		if err == nil {
			err = r.write(ctx, "forget", batch...)
		}
	}
	return err
}
