package httppoll

import (
	"context"
	"errors"
	"time"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/paging"
	"github.com/drm-cluster/drm/resources/internal/sample"
)

// RunSample polls until a request finds no sample left, so that the report ends with the next request.
func RunSample(ctx context.Context, env *kindenv.Env) error {
	run := env.Sample
	p, err := New(env).newPoller(ctx, run.Claim)
	if err != nil {
		return err
	}
	defer func() { p.close(); _ = p.feed.Close(nil) }()
	run.Observe(p.spec)
	p.spec.keyMembers = nil // a failing expression is shown with the whole item
	p.spec.HostLimit.Rate, p.spec.ConnectLimit.Rate = specs.Rate{}, specs.Rate{}
	if p.spec.SkipExisting {
		run.Warn(errors.New("with skip_existing, a node delivers nothing of its first poll; the sample counts as a later one"))
		p.store.record.Skipping = false
	}
	if pages := p.spec.Pagination; pages.Type == paging.ByLink && pages.Next.Empty() && !sample.HasHeaders(run.Samples[0]) {
		run.Warn(errors.New("pagination follows the Link header, but the sample has no headers; save it with curl -i"))
	}
	for run.NextType = "next page"; ; run.RequestType = "next poll" {
		round := p.newRound(time.Now())
		err := round.run()
		run.Warn(round.out.partial)
		if err != nil {
			return err
		}
		if p.store.record.Cursor != "" {
			run.Add(sample.Step{Type: "cursor", Data: p.store.record.Cursor})
		}
	}
}
