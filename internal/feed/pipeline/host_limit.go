package pipeline

import (
	"context"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/resources"
)

// HostLimit is the host_limit of a poll, a source or a webhook. Resources of all these kinds share a limit if they have
// the same group and give it the same value. So a strict limit of one resource doesn't hold up the others of its host.
type HostLimit struct {
	Group       string
	Rate        resources.Rate // of the cluster; zero means unlimited
	Concurrency int            // of the node; 0 means unlimited
}

// Await waits until one request may be made, or returns the cause of ctx. The caller must call release when the request
// has ended, and may do so repeatedly. isRetry means that the resource's last request went unanswered. Such requests
// get only half of Concurrency, because they are likely to hang again.
func (l HostLimit) Await(ctx context.Context, budgets *resources.Budgets, meter *resources.Meter, isRetry bool) (release func(), err error) {
	name, queuedAt := fmt.Sprint("host_limit ", l.Rate.PerSecond(), " ", l.Group), time.Now()
	release = func() {}
	if l.Concurrency > 0 {
		release, err = l.acquireSlot(ctx, limit.FindGroups(budgets), name, isRetry)
		if meter.Throttle(time.Since(queuedAt)); err != nil {
			return nil, err
		}
	}
	const noBurst = 1 // queued requests must not all start together
	if _, err := budgets.Enter(ctx, name, resources.ConnectLimit{Rate: l.Rate, Burst: noBurst}, func(error) {}); err != nil {
		release()
		return nil, err
	}
	return release, nil
}

func (l HostLimit) acquireSlot(ctx context.Context, groups *limit.Groups, name string, isRetry bool) (release func(), err error) {
	if !isRetry {
		return groups.Acquire(ctx, name, l.Concurrency)
	}
	releaseRetry, err := groups.Acquire(ctx, "retries of "+name, (l.Concurrency+1)/2)
	if err != nil {
		return nil, err
	}
	releaseSlot, err := groups.Acquire(ctx, name, l.Concurrency)
	if err != nil {
		releaseRetry()
		return nil, err
	}
	return func() { releaseSlot(); releaseRetry() }, nil
}
