package pull

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/feed/pipeline"
	"github.com/drm-cluster/drm/resources"
)

// admit waits until connect_limit, host_limit and the server admit the request, and sets x.turn and x.releaseHost. The
// caller must call run, and disconnect when the request has ended. The error is a *Trouble, or the cause of
// ctx.
func (x *exchange) admit(ctx context.Context) (disconnect func(), err error) {
	host, before := resources.HostOf(x.URL), x.condition
	if err := x.checkRest(host); err != nil {
		return nil, err
	}
	attempt := pipeline.Attempt{
		Attempt: limit.Attempt{Timeout: time.Duration(x.spec.Timeout), Deferred: x.unanswered, MayBeHeld: true},
		Server:  host, Limit: x.stream.ConnectLimit, Prepare: x.prepare,
		Show: func(state string, reason error) {
			if x.isStreaming() || state == resources.StateWaiting {
				x.setCondition(cluster.Condition{State: state, Err: cmp.Or(reason, before.Err), Attempts: before.Attempts})
			}
		},
	}
	x.turn, disconnect, err = attempt.Await(ctx, x.set.o.Budgets, &x.set.servers)
	if errors.Is(err, limit.ErrSkipped) {
		err = fmt.Errorf("call %s: %w", x.spec.Secrets.RedactURL(x.URL), err)
	}
	if err != nil {
		x.releaseHost()
		if cause := resources.Cause(ctx); cause != nil {
			return nil, cause
		}
		x.result = resources.PollFailed
		return nil, x.countFailure(0, toTrouble(pipeline.ClassifyError(err)))
	}
	if err := x.checkRest(host); err != nil {
		x.turn.Cancel()
		x.releaseHost()
		disconnect()
		return nil, err
	}
	return disconnect, nil
}

// checkRest returns a *Trouble while host has asked this node to wait.
func (x *exchange) checkRest(host string) error {
	d := x.set.o.Budgets.Resting(host)
	if d <= 0 {
		return nil
	}
	failure := newTrouble("poll %s: the server has rate limited this node; waiting for the requested delay", x.spec.Secrets.RedactURL(x.URL))
	failure.State, failure.Asked = StateThrottled, d
	return failure
}

// prepare is pipeline.Attempt.Prepare. It waits for host_limit, and logs in if the request needs a token.
func (x *exchange) prepare(ctx context.Context) error {
	release, err := x.acquireHost(ctx)
	if err != nil {
		return err
	}
	x.releaseHost = sync.OnceFunc(release)
	if x.spec.Auth.Header() == "" || resources.HostOf(x.URL) != resources.HostOf(x.spec.URL) {
		return nil
	}
	timeout := limit.WithTimeout(ctx, time.Duration(x.spec.Timeout), timeoutError(x.spec.Timeout))
	defer timeout.Cancel()
	if _, err := x.poster.Header(timeout); err != nil {
		return fmt.Errorf("call %s: %w", x.spec.Secrets.RedactURL(x.URL), err)
	}
	return nil
}

// acquireHost waits for host_limit.rate and then, except for a stream, for host_limit.concurrency. It reports
// StateBehind if the wait is long. The caller must call release when the request has ended.
func (l *Loop) acquireHost(ctx context.Context) (release func(), err error) {
	began, warned := time.Now(), make(chan struct{})
	warnTimer := time.AfterFunc(behindThreshold*time.Duration(l.spec.Interval), func() {
		defer close(warned)
		if l.condition.Err == nil && !l.isStreaming() {
			l.logAndSetCondition(l.hostLimitCondition())
		}
	})
	defer func() {
		if !warnTimer.Stop() {
			<-warned
		}
		l.queueTime += time.Since(began)
	}()
	const noBurst = 1 // queued polls must not all start together
	limit := resources.ConnectLimit{Rate: l.spec.HostLimit.Rate, Burst: noBurst}
	if _, err := l.set.o.Budgets.Enter(ctx, "poll "+l.group, limit, func(error) {}); err != nil {
		return nil, err
	}
	if l.isStreaming() {
		return func() {}, nil // some servers send no headers before the first event
	}
	queued := time.Now()
	defer func() { l.set.o.Meter.Throttle(time.Since(queued)) }()
	return l.set.hosts.acquire(ctx, l.group, l.spec.HostLimit.Concurrency)
}
