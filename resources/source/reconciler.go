package source

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/notice"
	"github.com/drm-cluster/drm/resources/internal/paging"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/polling"
	"github.com/drm-cluster/drm/resources/internal/stream"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// reconciler holds the state of one source during one run. Its methods are called by one goroutine at a time.
type reconciler struct {
	*Runner
	ctx      context.Context
	claim    cluster.Claim // with Spec cleared
	spec     *spec
	loop     *polling.Loop
	runState *state.RunState

	notices *notice.Watcher
	tokens  *tokens.Cache
	memory  footprint.Reservation // for the current page

	interrupted *pass // to be continued by the next poll, or nil
	removals    paging.Removals[cluster.Key]

	// The last list and the outcome of reconciling it. reconciledAt is zero if that was incomplete and must be repeated
	// even for an unchanged list.
	validators   polling.Validators
	sum          digest // see pass.sum
	reconciledAt time.Time
	outcome      polling.Outcome
}

// newReconciler decodes the claim's spec and prepares the poll loop.
func (r *Runner) newReconciler(ctx context.Context, c cluster.Claim) (*reconciler, error) {
	s, err := r.readSpec(c.Spec)
	if err != nil && !cluster.IsTolerated(err) {
		return nil, cluster.Permanent(err)
	}
	h := &reconciler{Runner: r, ctx: ctx, claim: c, spec: s, runState: r.env.Batcher.Open(c)}
	h.claim.Spec, h.claim.Past = nil, nil // no longer needed
	h.removals = paging.Removals[cluster.Key]{Max: s.MaxRemoval, PageType: s.Pagination.Type, Owner: "source", Noun: "resources"}
	h.memory = footprint.NewReservation()
	h.notices = r.env.Notices.Watch(ctx, &c, s.Notify)
	h.tokens = tokens.NewCache(ctx, r.env.Batcher, c)
	h.tokens.Rules, h.tokens.OnCheck = s.Control, func(_, refusal error) { h.notices.SetRefusal(refusal) }
	h.loop = polling.NewLoop(ctx, r.env, &s.Spec, c, h.tokens, polling.LastPoll{}, &stream.Stream{Options: new(stream.Defaults()), Memory: &h.memory})
	return h, nil
}

// poll fetches the list and reconciles the resources with it. An unchanged list is reconciled only once per recheck
// interval.
func (rc *reconciler) poll(began time.Time) (polling.Outcome, error) {
	settled := !rc.reconciledAt.IsZero() && began.Sub(rc.reconciledAt) < time.Duration(rc.spec.Recheck)
	list, err := rc.readList(began, settled)
	if err != nil {
		return polling.Outcome{}, err
	}
	if list == nil || settled && list.sum == rc.sum {
		return rc.outcome, nil
	}
	rc.validators, rc.sum, rc.reconciledAt = list.validators, list.sum, time.Time{}
	p, err := rc.reconcile(list)
	switch {
	case errors.Is(err, state.ErrFenced):
		return polling.Outcome{}, err
	case err != nil: // the next poll finds out which writes succeeded
		return polling.Outcome{}, rc.newFailure("apply the list", err)
	}
	if !p.delaysRemoval && !slices.ContainsFunc(p.problems, func(p problem) bool { return errors.Is(p.err, errConflict) }) {
		rc.reconciledAt = began
	}
	rc.outcome.Err = summarizeProblems(p.problems, list.desired.moreInvalidIDs)
	return rc.outcome, nil
}

// newFailure wraps the error of an action as a retryable poll failure.
func (rc *reconciler) newFailure(action string, err error) error {
	return &pipeline.Failure{State: control.StateBackingOff, MinDelay: rc.outcome.RetryAfter, Err: fmt.Errorf("%s: %w", action, err)}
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
	if run := rc.env.Sample; run != nil {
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
		{metrics.SourceAdded, p.add}, {metrics.SourceUpdated, p.update}, {metrics.SourceRemoved, p.remove}, {"", p.record},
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
		rc.env.Meter.Source(c.name, done)
		if err != nil {
			return nil, err
		}
	}
	rc.env.Meter.Source(metrics.SourceRefused, len(p.problems)+list.desired.moreInvalidIDs)
	return p, nil
}
