// Package source implements the kind that manages other resources. It promises nothing: programs run it with
// [github.com/drm-cluster/drm/kinds.Add].
//
// A source polls a URL for a list of entries, creates or updates a resource for each, and removes those that are no
// longer listed.
//
//	url ─▶ entries ─▶ desired set ─┐
//	                               ├─▶ plan ─▶ edits: put, update, remove, each with its record, under the source's epoch
//	resources, owner records ──────┘
//
// The package guarantees:
//   - Each resource that a source puts has an owner record, a hash of its spec, which is written and deleted in the
//     same transaction as the resource. A crash therefore never orphans a resource or takes over someone else's.
//     control.Manager decides from the record whether the source still owns the resource.
//   - A source never changes a resource that it does not own, whether it existed before or was edited since. The
//     conflict is reported. A pause is no edit.
//   - A source removes at most max_removal of its resources in one poll, because an empty list is more often a fault
//     than intended. It reports the refused removal and applies all other changes. Adding resources later does not let
//     the refused removal through.
//   - An invalid entry is rejected individually, and the resource with its id is left unchanged. While any entry has no
//     id, nothing is removed.
//   - An entry's values never become placeholders or references, unless the entries are whole specs (guard.go).
//   - A list with an unreadable page changes nothing. Nothing is removed while pages remain unread (pass.go), nor for an
//     entry that may have moved to another page while the pages were read (absence.go).
//   - Removing a source leaves its resources in place.
//
// A source uses a few times the size of the list in memory while it reads and reconciles, and none between
// successful polls.
package source

import (
	"context"
	"encoding/json"
	"maps"
	"slices"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
)

// Kind is the name of this kind in resource keys.
const Kind = "source"

// Runner runs source resources. It implements cluster.Runner.
type Runner struct {
	env     *kindenv.Env
	builtIn map[string]cluster.Runner
}

// New returns a Runner. Its sources can list the kinds in builtIn and the program's own, but no sources.
func New(env *kindenv.Env, builtIn map[string]cluster.Runner) *Runner { return &Runner{env, builtIn} }

// listKinds returns the kinds that a source can list, the built-in ones first.
func (r *Runner) listKinds() (kinds []string) {
	for _, kind := range slices.Concat(slices.Sorted(maps.Keys(r.builtIn)), slices.Sorted(maps.Keys(r.env.Runners()))) {
		if kind != Kind && !slices.Contains(kinds, kind) {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}

// Check implements cluster.Runner. It validates a spec without accessing files or the network.
func (r *Runner) Check(raw json.RawMessage) error {
	_, err := r.readSpec(raw)
	return err
}

// Run implements cluster.Runner. It reconciles resources with the list until ctx ends. It returns a permanent error for
// an invalid spec, and state.ErrFenced if it has lost the claim. Other failures are reported and retried.
func (r *Runner) Run(ctx context.Context, c cluster.Claim) error {
	var h *reconciler
	var err error
	footprint.RunOnTemporaryStack(func() { h, err = r.newReconciler(ctx, c) })
	if err != nil {
		return err
	}
	defer h.tokens.Close()
	defer h.runState.Close()
	h.loop.UseTriggers(h.runState)
	defer func() { h.notices.Close(err) }()
	err = h.loop.Run(h.poll)
	return err
}
