// Package source implements the source kind, which manages other resources. It polls a URL for a list of entries,
// creates or updates a resource for each, and removes those that are no longer listed.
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
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/feed/notice"
	"github.com/drm-cluster/drm/internal/feed/sample"
	"github.com/drm-cluster/drm/internal/feed/secrets"
	"github.com/drm-cluster/drm/internal/feed/tokens"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/pull"
	"github.com/drm-cluster/drm/state"
)

// Kind is the name of this kind in resource keys.
const Kind = "source"

// Options holds the dependencies that a node's sources share. Pulls, Book, Kinds and Check are required.
type Options struct {
	Pulls *pull.Set
	Book  *state.Book
	// Kinds are the built-in kinds that a source can list. Check validates a listed spec.
	Kinds []string
	// Others, if not nil, returns the program's custom kinds, which a source can also list.
	Others func() []string
	Check  func(kind string, spec json.RawMessage) error
	Meter  resources.Meter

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
	resources.Apart(func() { h, err = r.newReconciler(ctx, c) })
	if err != nil {
		return err
	}
	cache := tokens.NewCache(ctx, r.o.Book, c)
	defer cache.Close()
	h.loop.UseTokens(cache)
	h.hidden = cache.Secrets
	defer func() { h.notices.Close(err) }()
	err = h.loop.Run(h.poll)
	return err
}

// reconciler holds the state of one source during one run. Its methods are called by one goroutine at a time.
type reconciler struct {
	*Runner
	ctx      context.Context
	claim    cluster.Claim // with Spec cleared
	spec     *spec
	loop     *pull.Loop
	runState *state.Page

	notices *notice.Watcher
	hidden  *secrets.Set
	memory  footprint.Reservation // for the current page

	interrupted *pass // to be continued by the next poll, or nil
	absences    absences

	// The last list and the outcome of reconciling it. reconciledAt is zero if that was incomplete and must be repeated
	// even for an unchanged list.
	validators   pull.Validators
	sum          digest // see pass.sum
	reconciledAt time.Time
	outcome      pull.Outcome
}

// newReconciler decodes the claim's spec and prepares the poll loop.
func (r *Runner) newReconciler(ctx context.Context, c cluster.Claim) (*reconciler, error) {
	s, err := r.readSpec(c.Spec)
	if err != nil && !cluster.IsOverlooked(err) {
		return nil, cluster.Permanent(err)
	}
	h := &reconciler{Runner: r, ctx: ctx, claim: c, spec: s, runState: r.o.Book.Page(c)}
	h.claim.Spec, h.claim.Past = nil, nil // no longer needed
	h.memory = footprint.Reservation{Bodies: &footprint.ProcessBodies, Server: resources.HostOf(s.URL)}
	h.notices = r.o.Notices.Watch(ctx, &c, s.Notify)
	h.loop = r.o.Pulls.Loop(ctx, &s.Spec, c, pull.Last{})
	return h, nil
}

// poll fetches the list and reconciles the resources with it. An unchanged list is reconciled only once per recheck
// interval.
func (rc *reconciler) poll(began time.Time) (pull.Outcome, error) {
	settled := !rc.reconciledAt.IsZero() && began.Sub(rc.reconciledAt) < time.Duration(rc.spec.Recheck)
	list, err := rc.readList(began, settled)
	if err != nil {
		return pull.Outcome{}, err
	}
	if list == nil || settled && list.sum == rc.sum {
		return rc.outcome, nil
	}
	rc.validators, rc.sum, rc.reconciledAt = list.validators, list.sum, time.Time{}
	p, err := rc.reconcile(list)
	switch {
	case errors.Is(err, state.ErrFenced):
		return pull.Outcome{}, err
	case err != nil: // the next poll finds out which writes succeeded
		return pull.Outcome{}, rc.newTrouble("apply the list", err)
	}
	if !p.delaysRemoval && !slices.ContainsFunc(p.problems, func(p problem) bool { return errors.Is(p.err, errConflict) }) {
		rc.reconciledAt = began
	}
	rc.outcome.Err = summarizeProblems(p.problems, list.desired.moreInvalidIDs)
	return rc.outcome, nil
}

// newTrouble wraps the error of an action as a retryable poll failure.
func (rc *reconciler) newTrouble(action string, err error) error {
	return &pull.Trouble{State: resources.StateBackingOff, Asked: rc.outcome.Asked, Err: fmt.Errorf("%s: %w", action, err)}
}

// reconcile plans and applies the edits for a finished pass, and returns the plan with the problems that prevented
// others. A resource that is modified concurrently is left for the next poll.
func (rc *reconciler) reconcile(list *pass) (*plan, error) {
	owner, err := rc.loadOwnership()
	if err != nil {
		return nil, err
	}
	p, err := rc.makePlan(list, owner)
	if err != nil {
		return nil, err
	}
	if run := sample.From(rc.ctx); run != nil {
		recordPlan(run, p)
		return p, nil
	}
	if p.countAtRefusal != owner.countAtRefusal { // must be stored before anything is added
		change := state.Change{Name: beforeName, Value: []byte(strconv.Itoa(p.countAtRefusal)), Delete: p.countAtRefusal == 0}
		if err := rc.runState.Write(rc.claim.Held, change); err != nil {
			return nil, err
		}
	}
	for _, c := range []struct {
		name  string
		edits []state.Edit
	}{
		{resources.SourceAdded, p.add}, {resources.SourceUpdated, p.update}, {resources.SourceRemoved, p.remove}, {"", p.record},
	} {
		applied, err := rc.runState.Edit(rc.ctx, c.edits)
		done := 0
		for i, ok := range applied {
			if ok {
				done++
				continue
			}
			p.problems = append(p.problems, problem{c.edits[i].Key, errConflict})
		}
		rc.o.Meter.Source(c.name, done)
		if err != nil {
			return nil, err
		}
	}
	rc.o.Meter.Source(resources.SourceRefused, len(p.problems)+list.desired.moreInvalidIDs)
	return p, nil
}
