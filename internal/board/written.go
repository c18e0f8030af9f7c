package board

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/drm-cluster/drm/cluster"
)

// List reads the keys whose paths begin with below.
type List func(ctx context.Context, below string, each func(cluster.Record)) error

// Written is what holders have written of their resources.
type Written struct {
	claims   map[cluster.Key]claimed // nil: not read
	statuses map[cluster.Key]*cluster.Status
}

type claimed struct {
	cluster.ClaimValue
	epoch int64
}

// Read reads what holders have written of resources of a kind or, with "", of all: how they fare and, if claims is
// true, how they came to them.
func Read(ctx context.Context, list List, kind string, claims bool) (*Written, error) {
	if kind != "" {
		kind += "/"
	}
	w := &Written{statuses: map[cluster.Key]*cluster.Status{}}
	err := list(ctx, cluster.StatusRoot+kind, func(r cluster.Record) {
		var status cluster.Status
		if place, err := cluster.ParsePath("resources/" + r.Path[len(cluster.StatusRoot):]); err == nil && json.Unmarshal(r.Value, &status) == nil {
			w.statuses[place.Key] = &status
		}
	})
	if err == nil && claims {
		w.claims = map[cluster.Key]claimed{}
		err = list(ctx, "claims/"+kind, func(r cluster.Record) {
			claim := claimed{epoch: r.Rev}
			if place, err := cluster.ParsePath(r.Path); err == nil && json.Unmarshal(r.Value, &claim.ClaimValue) == nil {
				w.claims[place.Key] = claim
			}
		})
	}
	if err != nil {
		return nil, fmt.Errorf("read what holders have written: %w", err)
	}
	return w, nil
}

// Status is what has been noted of trouble with a resource, nil for none.
func (w *Written) Status(key cluster.Key) *cluster.Status { return w.statuses[key] }

// Claim is the claim under which somebody has a view of a resource, nil if it isn't known, or if there is another by
// now.
func (w *Written) Claim(info cluster.ResourceInfo) *cluster.ClaimValue {
	if claim, ok := w.claims[info.Key]; ok && claim.epoch == info.Epoch {
		return &claim.ClaimValue
	}
	return nil
}
