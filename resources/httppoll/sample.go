package httppoll

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/drm-cluster/drm/internal/base/build"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/pacing"
	"github.com/drm-cluster/drm/resources/internal/paging"
	"github.com/drm-cluster/drm/resources/internal/polling"
	"github.com/drm-cluster/drm/resources/internal/sample"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

func init() { sample.Register(Kind, runSample) }

// runSample polls until a request finds no sample left, so that the report ends with the next request.
func runSample(ctx context.Context, run *sample.Run) error {
	pulls := polling.NewSet(polling.Options{
		Clients: httpclient.NewClients(nil), Budgets: pacing.NewBudgets(func() int { return 1 }, metrics.Meter{}), Agent: "drm/" + build.Current().Version,
	})
	r := New(Options{Pulls: pulls, Sinks: sink.NewSet(sink.Options{Stdout: io.Discard}), Book: run.Book})
	p, err := r.newPoller(ctx, run.Claim)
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
