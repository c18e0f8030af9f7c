package polling

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/pacing"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

// maxContinuousInterval is the longest interval of a poll that is meant to have a request open nearly all the time.
const maxContinuousInterval = time.Second

// admit waits until there is memory for the response, and connect_limit, host_limit and the server admit the request.
// It sets x.releaseHost. The caller must call run, and disconnect when the request has ended. The error is a
// *pipeline.Failure, or the cause of ctx.
func (x *exchange) admit(ctx context.Context) (disconnect func(), err error) {
	if err := x.awaitMemory(ctx); err != nil {
		return nil, err
	}
	isContinuous := !x.isStreaming() && time.Duration(x.spec.Interval) <= maxContinuousInterval
	disconnect, f := x.connector.Admit(ctx, pipeline.Attempt{
		Timeout: time.Duration(x.spec.Timeout), Continuous: isContinuous,
		Server: x.server, Limit: x.stream.ConnectLimit, Prepare: x.prepare, Retract: func() { x.releaseHost() },
	})
	if f == nil {
		return disconnect, nil
	}
	x.releaseHost()
	if f.Result == metrics.ConnectThrottled || fence.Ended(ctx) { // no attempt was due
		return nil, f
	}
	x.result = metrics.PollFailed
	return nil, x.countFailure(0, f)
}

// prepare is pipeline.Attempt.Prepare. It waits for host_limit, and logs in if the request needs a token. The limit
// covers the login only if that goes to the poll's host, because it would otherwise slow the polls down for nothing.
func (x *exchange) prepare(ctx context.Context) error {
	if x.spec.Auth == (httpclient.Auth{}) {
		return x.acquireHost(ctx)
	}
	if !hasSameHostName(x.spec.Auth.LoginURL(), x.spec.URL.Outline) {
		if err := x.logIn(ctx); err != nil {
			return err
		}
		return x.acquireHost(ctx)
	}
	if err := x.acquireHost(ctx); err != nil {
		return err
	}
	return x.logIn(x.bindHostSlot(ctx))
}

func hasSameHostName(a, b string) bool {
	first, errFirst := url.Parse(a)
	second, errSecond := url.Parse(b)
	return errFirst == nil && errSecond == nil && strings.EqualFold(first.Hostname(), second.Hostname())
}

// logIn gets the token of the request, if it needs one.
func (x *exchange) logIn(ctx context.Context) error {
	if x.server != httpx.HostOf(x.spec.URL.Outline) {
		return nil
	}
	timeout := limit.WithTimeout(ctx, time.Duration(x.spec.Timeout), timeoutError(x.spec.Timeout))
	defer timeout.Cancel()
	if _, _, err := x.client.Authorize(timeout); err != nil {
		return pipeline.ClassifyError(fmt.Errorf("call %s: %w", x.spec.RedactURL(x.URL), err))
	}
	return nil
}

func (l *Loop) describeHostLimit() pacing.HostLimit {
	s := &l.spec.HostLimit
	return pacing.HostLimit{Group: s.Group, Host: l.group, Rate: s.Rate, Concurrency: s.Concurrency}
}

// acquireHost waits for host_limit, and sets x.releaseHost. It reports StateBehind if the wait is long.
func (x *exchange) acquireHost(ctx context.Context) error {
	if x.spec.HostLimit.IsUnlimited() {
		return nil
	}
	defer func(began time.Time) { x.queueTime += time.Since(began) }(time.Now())
	defer times.CallAfter(behindThreshold*time.Duration(x.spec.Interval), func() {
		if x.condition.Err == nil && !x.isStreaming() {
			x.logAndSetCondition(x.hostLimitCondition())
		}
	})()
	hostLimit := x.describeHostLimit()
	if x.isStreaming() { // some servers send no headers before the first event
		hostLimit.Concurrency = 0
	}
	release, err := hostLimit.Await(ctx, x.env.ConnectLimiter, &x.env.Meter, x.timedOut)
	if err == nil {
		x.releaseHost = release
	}
	return err
}

// bindHostSlot returns the context for a request that gives up its slot of host_limit if it has to log in, and that
// takes over a second. After a quick login it needn't queue again, where its new token could expire.
func (x *exchange) bindHostSlot(ctx context.Context) context.Context {
	if !x.spec.Auth.NeedsToken() {
		return ctx
	}
	return limit.WithLender(ctx, func() func() {
		lend := time.AfterFunc(time.Second, x.releaseHost)
		return func() {
			if !lend.Stop() {
				_ = x.acquireHost(ctx) // the request reports the end of ctx
			}
		}
	})
}
