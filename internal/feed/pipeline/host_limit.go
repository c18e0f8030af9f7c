package pipeline

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/resources"
)

// HostLimit is the host_limit of a poll, a source or a webhook.
//
//   - Resources share a limit if they have the same group and the same values. So a strict limit of one resource
//     doesn't hold up the others of its host.
//   - Limits with different values don't add up: together, the resources of a group stay within the highest.
//   - Webhooks count separately from polls and sources, unless they name the same group and have the same values. A
//     host usually serves the two from different quotas, and polls have a concurrency that nobody has asked for.
type HostLimit struct {
	Group       string         // as named in the spec, or ""
	Host        string         // the group if Group is ""
	IsWebhook   bool           // otherwise it is a poll or a source
	Rate        resources.Rate // of the cluster; zero means unlimited
	Concurrency int            // of the node; 0 means unlimited
}

// nameCeiling returns the name of the group in limit.Ceilings.
func (l HostLimit) nameCeiling() string {
	if l.IsWebhook {
		return "webhooks of " + cmp.Or(l.Group, l.Host)
	}
	return "polls of " + cmp.Or(l.Group, l.Host)
}

// nameLimit returns the name of the limit that the group's resources with the given rate share.
func (l HostLimit) nameLimit(perSecond float64) string {
	return fmt.Sprint("host_limit ", perSecond, " ", cmp.Or(l.Group, l.nameCeiling()))
}

// Join makes the values of a run count as those of its group, until the run calls leave.
func (l HostLimit) Join(budgets *resources.Budgets) (leave func()) {
	if l.Rate == (resources.Rate{}) && l.Concurrency == 0 {
		return func() {}
	}
	return limit.FindCeilings(budgets).Join(l.nameCeiling(), l.Rate.PerSecond(), l.Concurrency)
}

// Await waits until one request may be made, or returns the cause of ctx. The caller must call release when the request
// has ended, and may do so repeatedly. isRetry means that the resource's last request went unanswered. Such requests
// get only half of Concurrency, because they are likely to hang again.
func (l HostLimit) Await(ctx context.Context, budgets *resources.Budgets, meter *resources.Meter, isRetry bool) (release func(), err error) {
	if l.Concurrency == 0 {
		return func() {}, l.awaitRate(ctx, budgets)
	}
	queuedAt := time.Now()
	releaseOwn, err := l.acquireSlot(ctx, limit.FindGroups(budgets), isRetry)
	if meter.Throttle(time.Since(queuedAt)); err != nil {
		return nil, err
	}
	if err = l.awaitRate(ctx, budgets); err != nil { // holds no slot that resources with another rate need
		releaseOwn()
		return nil, err
	}
	queuedAt = time.Now()
	releaseCommon, err := limit.FindCeilings(budgets).Acquire(ctx, l.nameCeiling())
	if meter.Throttle(time.Since(queuedAt)); err != nil {
		releaseOwn()
		return nil, err
	}
	return func() { releaseCommon(); releaseOwn() }, nil
}

// awaitRate waits for l.Rate, and then takes a turn among the resources that have the group's highest rate.
func (l HostLimit) awaitRate(ctx context.Context, budgets *resources.Budgets) error {
	if l.Rate == (resources.Rate{}) {
		return nil
	}
	await := func(name string, rate resources.Rate) error {
		const noBurst = 1 // queued requests must not all start together
		_, err := budgets.Enter(ctx, name, resources.ConnectLimit{Rate: rate, Burst: noBurst}, func(error) {})
		return err
	}
	if err := await(l.nameLimit(l.Rate.PerSecond()), l.Rate); err != nil {
		return err
	}
	if highest := limit.FindCeilings(budgets).FindRate(l.nameCeiling()); highest > l.Rate.PerSecond() {
		return await(l.nameLimit(highest), resources.Rate{N: 1, Per: max(time.Duration(float64(time.Second)/highest), 1)})
	}
	return nil
}

func (l HostLimit) acquireSlot(ctx context.Context, groups *limit.Groups, isRetry bool) (release func(), err error) {
	name := l.nameLimit(l.Rate.PerSecond())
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
