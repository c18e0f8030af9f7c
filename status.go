package drm

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/internal/control"
)

// Status is one resource, who holds it and how it fares.
type Status struct {
	Kind, ID string
	Spec     json.RawMessage
	Holder   string    // ID of the node that holds it; empty: none does
	Since    time.Time // when it came there, by that node's clock; zero: not known
	Epoch    int64
	// Phase is "pending", "paused", "running", "troubled" or "done": the same word as in drm get and the HTTP API.
	Phase string
	// State is what the handler has passed to Report, or a word such as "failed" while something is wrong, else
	// "running". Without a holder it is "paused" or "pending".
	State  string
	Reason string // what is wrong, or why nobody holds it
}

// List returns the resources of a kind, or with "" of all, in the order of kind and ID. It reads the store, so that Run
// need not go on here.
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

func newStatus(r control.Resource, spec []byte) Status {
	s := Status{
		Kind: r.Kind, ID: r.ID, Spec: spec, Holder: r.Holder, Since: r.Since, Epoch: r.Epoch,
		Phase: string(r.Phase), State: r.RunningState(), Reason: r.Error,
	}
	if r.Phase == control.Paused {
		s.State = s.Phase
	} else if r.Pending != nil {
		s.Reason = r.Pending.Detail
	}
	return s
}
