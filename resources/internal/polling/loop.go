package polling

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/specs/secrets"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/relink"
	"github.com/drm-cluster/drm/resources/internal/stream"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// Loop performs the polls of one run sequentially and reports the resource's condition. It is not safe for concurrent
// use.
type Loop struct {
	env        *kindenv.Env
	ctx        context.Context // no new work starts after it ends
	claim      cluster.Claim   // with Spec cleared
	spec       *Spec
	client     *httpclient.Client
	secrets    *secrets.Set
	rules      relink.Rules
	group      string // of host_limit: as named, or the host and port
	schedule   *schedule
	nextPollAt time.Time
	triggers   triggers
	queueTime  time.Duration // spent waiting for host_limit in the current poll
	// spent waiting for response headers; not counted as slow, because a long poll is held open
	serverTime  time.Duration
	slowPolls   int                // consecutive polls that took longer than the interval
	condition   cluster.Condition  // the reported condition
	hasReported bool               // a condition has been reported since the initial one
	connector   pipeline.Connector // admits each request, and decides when a stream is reconnected
	stream      *stream.Stream
	lastSize    int  // of the last body, at least 1; 0 before the first
	timedOut    bool // the last request has done so
	hasReadBody bool // the last request has had a whole response, so the next one is not expected to open a stream
}

// Outcome is the result of a poll that did not fail.
type Outcome struct {
	Err        error         // why the poll was only partly successful; nil if it was complete
	RetryAfter time.Duration // see Response.RetryAfter
}

// NewLoop returns the Loop for a run that starts now. It does not connect. spec must have passed Check. cache has the
// run's tokens and secrets, and events reads the responses that are streams.
func NewLoop(ctx context.Context, env *kindenv.Env, spec *Spec, c cluster.Claim, cache *tokens.Cache, last LastPoll, events *stream.Stream) *Loop {
	now := time.Now()
	l := &Loop{
		env: env, ctx: ctx, claim: c, spec: spec, schedule: newSchedule(spec, c, now), condition: cluster.Condition{State: control.StateReady},
		stream: events, group: cmp.Or(spec.HostLimit.Group, httpx.HostOf(spec.URL.Outline)),
		client: env.HTTP.Open(&httpclient.Target{Endpoint: spec.Endpoint}, spec.Network, 0, cache), secrets: cache.Secrets, rules: cache.Rules,
	}
	env.HTTP.ShareToken(cache, l.client)
	l.connector = pipeline.Connector{
		Env: env, Servers: &env.PollServers, Key: c.Key, Reporter: (*reporter)(l), Backoff: events.Reconnect.Delays(l.schedule.failures),
		Secrets: cache.Secrets, IsRetry: c.Hooks.IsRetry(),
	}
	if events.Gauge == nil {
		events.Gauge = pipeline.NewGauge(&env.Meter, c.Key.Kind)
	}
	l.claim.Spec, l.claim.Past = nil, nil // avoid holding thousands of specs in memory twice
	l.schedule.immediate = l.isStreaming()
	l.nextPollAt, l.triggers.notBefore = l.schedule.firstPollAt(now, last), last.Until
	if c.Past != nil && c.Past.State == control.StateThrottled {
		l.triggers.notBefore = l.nextPollAt
	}
	switch {
	case l.isStreaming() && (c.Past == nil || c.Past.Attempts == 0 && control.IsOpen(c.Past.State)):
		l.condition.State = control.StateConnecting
	case c.Past != nil:
		l.condition = *c.Past
		l.condition.NextTry, l.condition.Complete = l.nextPollAt, nil
	}
	l.report(l.condition)
	return l
}

// Run calls poll on schedule. It returns the cause when the context ends, or the first error of poll that is not a
// *pipeline.Failure. Each poll runs on a temporary goroutine, so that idle loops keep small stacks.
func (l *Loop) Run(poll func(began time.Time) (Outcome, error)) error {
	defer l.closeStream()
	defer l.describeHostLimit().Join(l.env.ConnectLimiter)()
	for {
		if err := l.awaitPoll(); err != nil {
			return err
		}
		var err error
		footprint.RunOnTemporaryStack(func() {
			if l.hasReadBody {
				footprint.GrowStackForRequest()
			}
			err = l.pollAndAnswer(poll)
		})
		if err != nil {
			return err
		}
	}
}

// Poll calls poll once, reports the resulting condition, and schedules the next poll. A *pipeline.Failure is reported
// and retried. Any other error is returned and ends the run.
func (l *Loop) Poll(poll func(began time.Time) (Outcome, error)) error {
	began := time.Now()
	l.queueTime, l.serverTime, l.connector.PausedFor = 0, 0, 0
	o, err := poll(began)
	now := time.Now()
	failure, failed := errors.AsType[*pipeline.Failure](err)
	l.triggers.notBefore = began.Add(max(time.Duration(l.spec.MinInterval), o.RetryAfter))
	switch {
	case l.ctx.Err() != nil:
		return fence.Cause(l.ctx)
	case err != nil && !failed:
		return l.secrets.HideError(err)
	case l.isStreaming():
		limit.FindProcessor(l.ctx).Run(l.ctx, func() { l.scheduleReconnect(failure) })
		return nil
	case failed:
		if failure.Progressed {
			l.schedule.failures = 0
		}
		l.nextPollAt = l.schedule.afterFailure(now, failure.MinDelay)
		if failure.MinDelay > 0 || failure.State == control.StateThrottled {
			l.triggers.notBefore = l.nextPollAt
		}
		limit.FindProcessor(l.ctx).Run(l.ctx, func() {
			l.logAndSetCondition(cluster.Condition{State: failure.State, Err: failure, Attempts: l.schedule.failures, NextTry: l.nextPollAt})
		})
		return nil
	}
	l.nextPollAt = l.schedule.afterSuccess(began, now, o.RetryAfter)
	condition := cluster.Condition{State: control.StatePartial, Err: o.Err}
	if o.Err == nil {
		condition = l.checkPollDuration(now.Sub(began) - l.serverTime - l.connector.PausedFor)
	}
	l.logAndSetCondition(condition)
	return nil
}
