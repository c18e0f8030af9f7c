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

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/notice"
	"github.com/drm-cluster/drm/resources/internal/polling"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// Kind is the name of this kind in resource keys.
const Kind = "source"

// Options holds the dependencies that a node's sources share. Pulls, Book, Kinds and Check are required.
type Options struct {
	Pulls *polling.Set
	Book  *state.Book
	// Kinds are the built-in kinds that a source can list. Check validates a listed spec.
	Kinds []string
	// Others, if not nil, returns the program's custom kinds, which a source can also list.
	Others func() []string
	Check  func(kind string, spec json.RawMessage) error
	Meter  metrics.Meter

	Notices *notice.Notifier // nil: notify has no effect
}

// Runner runs source resources. It implements cluster.Runner.
type Runner struct{ o Options }

// New returns a Runner.
func New(o Options) *Runner { return &Runner{o: o} }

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
	footprint.Apart(func() { h, err = r.newReconciler(ctx, c) })
	if err != nil {
		return err
	}
	cache := tokens.NewCache(ctx, r.o.Book, c)
	defer cache.Close()
	cache.Rules, cache.OnCheck = h.spec.Control, func(_, refusal error) { h.notices.SetRefusal(refusal) }
	defer h.runState.Close()
	h.loop.UseTokens(cache)
	h.loop.UseTriggers(h.runState)
	h.hidden = cache.Secrets
	defer func() { h.notices.Close(err) }()
	err = h.loop.Run(h.poll)
	return err
}
