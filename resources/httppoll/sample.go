package httppoll

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/drm-cluster/drm/internal/base/build"
	"github.com/drm-cluster/drm/internal/feed/paging"
	"github.com/drm-cluster/drm/internal/feed/sample"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
	"github.com/drm-cluster/drm/resources/pull"
	"github.com/drm-cluster/drm/sink"
)

func init() { sample.Register(Kind, runSample) }

// runSample polls until a request finds no sample left, so that the report ends with the next request.
func runSample(ctx context.Context, run *sample.Run) error {
	pulls := pull.NewSet(pull.Options{
		Clients: post.NewClients(nil), Budgets: resources.NewBudgets(func() int { return 1 }, resources.Meter{}), Agent: "drm/" + build.Current().Version,
	})
	r := New(Options{Pulls: pulls, Sinks: sink.NewSet(sink.Options{Stdout: io.Discard}), Book: run.Book})
	p, err := r.newPoller(ctx, run.Claim)
	if err != nil {
		return err
	}
	defer func() { p.close(); _ = p.feed.Close(nil) }()
	run.Observe(p.spec)
	p.spec.HostLimit.Rate, p.spec.ConnectLimit.Rate = resources.Rate{}, resources.Rate{}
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
