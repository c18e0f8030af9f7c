package source

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/paging"
	"github.com/drm-cluster/drm/resources/internal/sample"
)

// RunSample polls until the samples are used up, in a cluster without resources.
func RunSample(ctx context.Context, env *kindenv.Env, builtIn map[string]cluster.Runner) error {
	run := env.Sample
	rc, err := New(env, builtIn).newReconciler(ctx, run.Claim)
	if err != nil {
		return err
	}
	defer rc.tokens.Close()
	defer rc.notices.Close(nil)
	run.Observe(rc.spec)
	rc.spec.HostLimit.Rate = specs.Rate{}
	if rc.spec.Pagination.Type != paging.None {
		run.NextType = "next page"
	}
	for ; err == nil && len(run.Samples) > 0; run.RequestType = "request" {
		_, err = rc.poll(time.Now())
	}
	if errors.Is(err, sample.ErrEnd) && rc.interrupted != nil { // the samples have only the first pages
		_, err = rc.reconcile(rc.interrupted)
	}
	return err
}

// recordPlan adds the new resources and the problems of a plan to the report of a sample.
func recordPlan(run *sample.Run, p *plan) {
	slices.SortFunc(p.add, func(a, b state.Edit) int { return strings.Compare(a.Key.ID, b.Key.ID) })
	for _, edit := range p.add {
		spec, _, _ := mask.Spec(edit.Spec) // it has passed Check
		run.Add(sample.Step{Type: "resource", Text: edit.Key.String(), Data: string(spec)})
	}
	slices.SortStableFunc(p.problems, func(a, b problem) int { return strings.Compare(a.key.ID, b.key.ID) })
	for _, problem := range p.problems {
		if problem.key.ID != "" {
			problem.err = fmt.Errorf("%s: %w", problem.key.ID, problem.err)
		}
		run.Fail(problem.err)
	}
}
