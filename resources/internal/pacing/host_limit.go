package pacing

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/metrics"
)

// HostLimitSpec is the field host_limit, which limits the requests to one host. By default it limits nothing.
type HostLimitSpec struct {
	Group       string     `json:"group"`                           // shares the limit; default: host and port of the url
	Rate        specs.Rate `json:"rate"`                            // of the cluster; zero for no limit
	Concurrency int        `json:"concurrency" min:"0" max:"10000"` // of each node; 0 for no limit
}

// IsUnlimited reports whether s has neither a rate nor a concurrency.
func (s HostLimitSpec) IsUnlimited() bool { return s.Rate == specs.Rate{} && s.Concurrency == 0 }

// HostLimit is the host_limit of a poll, a source or a webhook.
//
//   - Resources share a limit if they have the same group and the same values. So a strict limit of one resource
//     doesn't hold up the others of its host.
//   - Limits with different values don't add up: together, the resources of a group stay within the highest.
//   - Webhooks count separately from polls and sources, unless they name the same group and have the same values. A
//     host usually serves the two from different quotas.
type HostLimit struct {
	Group       string     // as named in the spec, or ""
	Host        string     // the group if Group is ""
	IsWebhook   bool       // otherwise it is a poll or a source
	Rate        specs.Rate // of the cluster; zero means unlimited
	Concurrency int        // of the node; 0 means unlimited
}

// nameCeiling returns the name of the group in limit.Ceilings.
func (l HostLimit) nameCeiling() string {
	if l.IsWebhook {
		return "webhooks of " + cmp.Or(l.Group, l.Host)
	}
	return "polls of " + cmp.Or(l.Group, l.Host)
}

// nameRetries returns the name under which retries count towards the limit or ceiling with the given name.
func nameRetries(name string) string { return "retries of " + name }

// nameLimit returns the name of the limit that the resources of group with the given rate share.
func nameLimit(group string, perSecond float64) string {
	return "host_limit " + strconv.FormatFloat(perSecond, 'g', -1, 64) + " " + group
}

// Join adds l to the ceiling of its group until the run calls leave. The ceiling is the highest rate and the highest
// concurrency among the group's runs on this node, and limits all their requests together.
func (l HostLimit) Join(limiter *ConnectLimiter) (leave func()) {
	if l.Rate == (specs.Rate{}) && l.Concurrency == 0 {
		return func() {}
	}
	ceilings, name := &limiter.Ceilings, l.nameCeiling()
	leaveAll := ceilings.Join(name, l.Rate.PerSecond(), l.Concurrency)
	leaveRetries := ceilings.Join(nameRetries(name), 0, (l.Concurrency+1)/2)
	return func() { leaveRetries(); leaveAll() }
}

// Await waits until one request may be made, or returns the cause of ctx. The caller must call release when the request
// has ended, and may do so repeatedly. isRetry means that the resource's last request went unanswered. Such requests
// get only half of Concurrency, because they are likely to hang again.
//
// The request takes a slot of its own limit, waits for the rate, and only then takes a slot of the ceiling, which
// resources with other rates need too.
func (l HostLimit) Await(ctx context.Context, limiter *ConnectLimiter, meter *metrics.Meter, isRetry bool) (release func(), err error) {
	ceiling := l.nameCeiling()
	own := nameLimit(cmp.Or(l.Group, ceiling), l.Rate.PerSecond())
	if l.Concurrency == 0 {
		return func() {}, l.awaitRate(ctx, limiter, own)
	}
	ceilings := &limiter.Ceilings
	held, next := &heldSlots{meter: meter}, &heldSlots{meter: meter}
	if isRetry {
		held.add(func() (func(), error) { return ceilings.AcquireOf(ctx, nameRetries(own), (l.Concurrency+1)/2) })
		held.add(func() (func(), error) { return ceilings.Acquire(ctx, nameRetries(ceiling)) })
	}
	held.add(func() (func(), error) { return ceilings.AcquireOf(ctx, own, l.Concurrency) })
	if held.err == nil && l.Rate != (specs.Rate{}) {
		// A request that has passed the rate may still wait for a slot of the ceiling. If ten waited there, and ten
		// slots became free, they would start in a burst. So only one at a time may wait for the rate and the ceiling.
		next.add(func() (func(), error) { return ceilings.AcquireOf(ctx, "next of "+own, 1) })
		defer next.release()
		if held.err = next.err; held.err == nil {
			held.err = l.awaitRate(ctx, limiter, own)
		}
	}
	if held.add(func() (func(), error) { return ceilings.Acquire(ctx, ceiling) }); held.err != nil {
		held.release()
		return nil, held.err
	}
	return held.release, nil
}

// awaitRate waits for l.Rate under the name own, and then takes a turn at the highest rate of the ceiling.
func (l HostLimit) awaitRate(ctx context.Context, limiter *ConnectLimiter, own string) error {
	if l.Rate == (specs.Rate{}) {
		return nil
	}
	await := func(name string, rate specs.Rate) error {
		const noBurst = 1 // queued requests must not all start together
		_, err := limiter.Enter(ctx, name, ConnectLimit{Rate: rate, Burst: noBurst}, func(error) {})
		return err
	}
	if err := await(own, l.Rate); err != nil {
		return err
	}
	highest := max(limiter.Ceilings.FindRate(l.nameCeiling()), l.Rate.PerSecond())
	if common := nameLimit(l.nameCeiling(), highest); common != own {
		return await(common, specs.Rate{N: 1, Per: max(time.Duration(float64(time.Second)/highest), 1)})
	}
	return nil
}

// heldSlots collects the slots of one request, and keeps the first error.
type heldSlots struct {
	meter    *metrics.Meter
	releases []func() // each may be called repeatedly
	err      error
}

// add calls acquire unless an earlier call has failed, and counts its wait.
func (h *heldSlots) add(acquire func() (release func(), err error)) {
	if h.err != nil {
		return
	}
	queuedAt := time.Now()
	release, err := acquire()
	h.meter.Throttle(time.Since(queuedAt))
	if h.err = err; err == nil {
		h.releases = append(h.releases, release)
	}
}

func (h *heldSlots) release() {
	for _, release := range slices.Backward(h.releases) {
		release()
	}
}
