// Package board has resources in the short form in which a node tells of all of them at once: on GET /v1/board, in the
// stream of changes, and on the page.
package board

import (
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// Resource is one resource in short form. What is not known, or goes without saying, is left out.
type Resource struct {
	Resource   string    `json:"resource"` // KIND/ID
	Holder     string    `json:"holder,omitempty"`
	State      string    `json:"state,omitempty"`        // as in GET /v1/resources
	Since      time.Time `json:"since,omitzero"`         // when it came to its holder, or was first seen without one
	From       string    `json:"from,omitempty"`         // the node that had it before
	Gap        int64     `json:"gap_ms,omitempty"`       // for how long nobody had run it when it came here
	GapUnknown bool      `json:"gap_unknown,omitempty"`  // there was a gap, and its length is unknown
	Weight     int64     `json:"weight,omitempty"`       // unless it is 1
	Error      string    `json:"error,omitempty"`        // while it is in trouble
	Troubled   time.Time `json:"error_since,omitzero"`   // since when that has been so
	Reason     string    `json:"reason,omitempty"`       // why nobody holds it: one of cluster's Unheld constants,
	Detail     string    `json:"detail,omitempty"`       // and a sentence for people
	Epoch      int64     `json:"epoch,omitempty,string"` // under which it is held
	Removed    bool      `json:"removed,omitempty"`      // there is no such resource any more; only in the stream
}

// Of tells of a resource as a node's view has it, with the value of the claim on it and with what has been noted of its
// trouble. Either may be nil: not known, or not there.
func Of(info cluster.ResourceInfo, claim *cluster.ClaimValue, status *cluster.Status) Resource {
	r := Resource{Resource: info.Key.String(), Holder: info.Holder, State: info.State, Error: info.Error, Epoch: info.Epoch}
	if info.Weight != 1 {
		r.Weight = info.Weight
	}
	if p := info.Pending; p != nil {
		r.Since, r.Reason, r.Detail = p.Since, p.Reason, p.Detail
		return r
	}
	if claim != nil {
		r.came(claim)
	}
	if status != nil && status.Of(info) {
		r.State, r.Error, r.Troubled = status.State, status.Trouble(), status.Since
	}
	return r
}

// came takes in how the resource came to its holder.
func (r *Resource) came(claim *cluster.ClaimValue) {
	r.Since, r.From, r.GapUnknown = claim.Since, claim.From, claim.GapUnknown
	if r.From == "" {
		r.From = claim.Lost
	}
	if gap := time.Duration(claim.Gap); gap > 0 {
		r.Gap = max(1, gap.Round(time.Millisecond).Milliseconds())
	}
	if r.Since.IsZero() && claim.Stopped != nil { // the claim is of an older version
		r.Since = *claim.Stopped
	}
}

// Count is how many resources are alike.
type Count struct {
	Holder string `json:"holder,omitempty"`
	Kind   string `json:"kind"`
	State  string `json:"state"`
	Reason string `json:"reason,omitempty"` // as in Resource
	Ill    bool   `json:"ill,omitempty"`    // they are in trouble
	Count  int    `json:"count"`
}

// Counted says with which others the resource is counted.
func (r *Resource) Counted() Count {
	kind, _, _ := strings.Cut(r.Resource, "/")
	return Count{Holder: r.Holder, Kind: kind, State: r.State, Reason: r.Reason, Ill: r.Error != ""}
}
