package pull

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/feed/pipeline"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
)

// admit waits until connect_limit, host_limit and the server admit the request, and sets x.releaseHost. The caller must
// call run, and disconnect when the request has ended. The error is a *Trouble.
func (x *exchange) admit(ctx context.Context) (disconnect func(), err error) {
	disconnect, f := x.connector.Admit(ctx, pipeline.Attempt{
		Attempt: limit.Attempt{Timeout: time.Duration(x.spec.Timeout), MayBeHeld: true},
		Server:  resources.HostOf(x.URL), Limit: x.stream.ConnectLimit, Prepare: x.prepare,
	})
	if f == nil {
		return disconnect, nil
	}
	x.releaseHost()
	if f.Result == resources.ConnectThrottled || resources.Ended(ctx) { // no attempt was due
		return nil, toTrouble(f)
	}
	x.result = resources.PollFailed
	return nil, x.countFailure(0, toTrouble(f))
}

// prepare is pipeline.Attempt.Prepare. It waits for host_limit, and logs in if the request needs a token.
func (x *exchange) prepare(ctx context.Context) error {
	release, err := x.acquireHost(ctx)
	if err != nil {
		return err
	}
	x.releaseHost = sync.OnceFunc(release)
	if x.spec.Auth == (post.Auth{}) || resources.HostOf(x.URL) != resources.HostOf(x.spec.URL) {
		return nil
	}
	timeout := limit.WithTimeout(ctx, time.Duration(x.spec.Timeout), timeoutError(x.spec.Timeout))
	defer timeout.Cancel()
	if _, err := x.poster.Header(timeout); err != nil {
		return pipeline.ClassifyError(fmt.Errorf("call %s: %w", x.spec.Secrets.RedactURL(x.URL), err))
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

// acquireMemory waits until a large response may be read. size is 0 if it is unknown. The timeout stands still
// meanwhile. Behind stalled responses the poll gives up, because it keeps a connection and a slot of host_limit.
func (x *exchange) acquireMemory(ctx context.Context, size int) error {
	if x.memory == nil {
		return nil
	}
	defer limit.Pause(ctx)()
	maxBody := int(x.spec.MaxBody)
	err := x.memory.Acquire(ctx, min(cmp.Or(size, x.lastLargeSize, maxBody), maxBody), time.Duration(x.spec.Timeout), func() {
		x.waitedForMemory = true
		x.connector.Reporter.ShowTrying(resources.StateWaiting, nil)
	})
	if errors.Is(err, footprint.ErrStalled) {
		return x.postponePoll(err)
	}
	return err
}

// postponePoll returns the error for a response that was not read, through no fault of the server.
func (x *exchange) postponePoll(reason error) *Trouble {
	return &Trouble{State: resources.StateWaiting, Asked: x.answer.Asked, Err: reason}
}
