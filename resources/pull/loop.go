package pull

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/feed/stream"
	"github.com/drm-cluster/drm/internal/feed/tokens"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
)

// behindThreshold is the number of consecutive polls that must exceed the interval before StateBehind is reported. The
// state is also reported when one poll waits that many intervals for host_limit.
const behindThreshold = 3

// Loop performs the polls of one run sequentially and reports the resource's condition. It is not safe for concurrent
// use.
type Loop struct {
	set        *Set
	ctx        context.Context // no new work starts after it ends
	claim      cluster.Claim   // with Spec cleared
	spec       *Spec
	poster     *post.Poster
	group      string // the host_limit group
	schedule   *schedule
	nextPollAt time.Time
	queueTime  time.Duration // spent waiting for host_limit in the current poll
	// spent waiting for response headers; not counted as slow, because a long poll is held open
	serverTime   time.Duration
	slowPolls    int               // consecutive polls that took longer than the interval
	condition    cluster.Condition // the reported condition, apart from sink errors
	sinkBlocked  bool              // the last attempt to write to the sink failed
	hasReported  bool              // a condition has been reported since the initial one
	stream       *stream.Stream
	meteredState string // the stream's state in the connection metrics
}

// Outcome is the result of a poll that did not fail.
type Outcome struct {
	Err   error         // why the poll was only partly successful; nil if it was complete
	Asked time.Duration // see Answer.Asked
}

// Loop returns the Loop for a run that starts now. It does not connect. spec must have passed Check.
func (s *Set) Loop(ctx context.Context, spec *Spec, c cluster.Claim, last Last) *Loop {
	return s.StreamLoop(ctx, spec, c, last, stream.New(new(stream.Defaults()), cluster.Claim{}, ""))
}

// StreamLoop is like Loop, for a built-in kind that configures streams and stores their state.
func (s *Set) StreamLoop(ctx context.Context, spec *Spec, c cluster.Claim, last Last, events *stream.Stream) *Loop {
	now := time.Now()
	l := &Loop{
		set: s, ctx: ctx, claim: c, spec: spec, group: spec.hostGroupName(), schedule: newSchedule(spec, c, now), condition: cluster.Condition{State: StateReady},
		stream: events,
		poster: s.o.Clients.Open(&post.Target{Endpoint: spec.Endpoint}, spec.Network, 0),
	}
	l.claim.Spec, l.claim.Past = nil, nil // avoid holding thousands of specs in memory twice
	l.schedule.immediate = l.isStreaming()
	l.nextPollAt = l.schedule.firstPollAt(now, last)
	switch {
	case l.isStreaming() && (c.Past == nil || c.Past.Attempts == 0):
		l.condition.State = resources.StateConnecting
	case c.Past != nil:
		l.condition = *c.Past
		l.condition.NextTry, l.condition.Complete = l.nextPollAt, nil
	}
	l.report(l.condition)
	return l
}

// UseTokens makes the polls share the tokens of the run. Call it before the first poll.
func (l *Loop) UseTokens(cache *tokens.Cache) { l.poster.UseTokens(cache) }

// Run calls poll on schedule. It returns the cause when the context ends, or the first error of poll that is not a
// *Trouble. Each poll runs on a temporary goroutine, so that idle loops keep small stacks.
func (l *Loop) Run(poll func(began time.Time) (Outcome, error)) error {
	defer l.closeStream()
	for {
		if err := resources.Wait(l.ctx, time.Until(l.nextPollAt)); err != nil {
			return err
		}
		var err error
		resources.Apart(func() { err = l.Poll(poll) })
		if err != nil {
			return err
		}
	}
}

// Poll calls poll once, reports the resulting condition, and schedules the next poll. A *Trouble is reported and
// retried. Any other error is returned and ends the run.
func (l *Loop) Poll(poll func(began time.Time) (Outcome, error)) error {
	began := time.Now()
	l.queueTime, l.serverTime = 0, 0
	o, err := poll(began)
	now := time.Now()
	failure, failed := errors.AsType[*Trouble](err)
	switch {
	case l.ctx.Err() != nil:
		return resources.Cause(l.ctx)
	case err != nil && !failed:
		return err
	case l.isStreaming():
		l.scheduleReconnect(failure)
		return nil
	case failed:
		l.nextPollAt = l.schedule.afterFailure(now, failure.Asked)
		l.logAndSetCondition(cluster.Condition{State: failure.State, Err: failure, Attempts: l.schedule.failures, NextTry: l.nextPollAt})
		return nil
	}
	l.nextPollAt = l.schedule.afterSuccess(began, now, o.Asked)
	condition := cluster.Condition{State: StatePartial, Err: o.Err}
	if o.Err == nil {
		condition = l.checkPollDuration(now.Sub(began) - l.serverTime)
	}
	l.logAndSetCondition(condition)
	return nil
}

// checkPollDuration returns the condition after a successful poll that took the given time: StateReady, or StateBehind
// with advice if polls cannot keep up with the interval.
func (l *Loop) checkPollDuration(took time.Duration) cluster.Condition {
	interval := time.Duration(l.spec.Interval)
	if took <= interval {
		l.slowPolls = 0
		return cluster.Condition{State: StateReady}
	}
	l.slowPolls++
	switch {
	case l.slowPolls < behindThreshold && l.queueTime < behindThreshold*interval:
		return cluster.Condition{State: StateReady}
	case took-l.queueTime <= interval:
		return l.hostLimitCondition()
	}
	return l.behindCondition("each poll and its processing take longer than that; raise interval")
}

// hostLimitCondition returns the StateBehind condition for polls that host_limit delays.
func (l *Loop) hostLimitCondition() cluster.Condition {
	limits := fmt.Sprintf("concurrency is %d", l.spec.HostLimit.Concurrency)
	if rate := l.spec.HostLimit.Rate; rate != (resources.Rate{}) {
		limits += fmt.Sprintf(", rate %d in %s", rate.N, rate.Per)
	}
	return l.behindCondition(fmt.Sprintf("they are queued for the host %s; raise host_limit (%s), or interval", l.group, limits))
}

// behindCondition returns a StateBehind condition with the given reason.
func (l *Loop) behindCondition(reason string) cluster.Condition {
	return cluster.Condition{State: StateBehind, Err: fmt.Errorf("polls are made less often than every %s, since %s", time.Duration(l.spec.Interval), reason)}
}

// logAndSetCondition calls setCondition, and logs the error of c if it is new or belongs to a failed attempt.
func (l *Loop) logAndSetCondition(c cluster.Condition) {
	if c.Err != nil && (c.Attempts > 0 || l.condition.Err == nil || l.condition.Err.Error() != c.Err.Error()) {
		l.set.o.Log.Warn("poll", "kind", l.claim.Key.Kind, "resource", l.claim.Key.ID, "epoch", l.claim.Epoch, "url", resources.RedactURL(l.spec.URL),
			"state", c.State, "next_in", time.Until(l.nextPollAt).Round(time.Millisecond), "err", c.Err)
	}
	l.setCondition(c)
}

// setCondition stores and reports c, unless it repeats the current error-free state.
func (l *Loop) setCondition(c cluster.Condition) {
	if c.Err == nil && l.condition.Err == nil && c.State == l.condition.State && l.hasReported {
		return
	}
	l.condition, l.hasReported = c, true
	l.report(c)
}

// report publishes c as the resource's condition and updates the connection metrics.
func (l *Loop) report(c cluster.Condition) {
	l.countConnection(c.State)
	l.claim.Report(c)
}

// SinkTrouble reports the result of an attempt to write to the sink. A sink error takes precedence over any other
// condition. SinkTrouble is the callback for sink.Set.Open, and must be called only during a poll.
func (l *Loop) SinkTrouble(err error) {
	switch {
	case err != nil:
		l.report(cluster.Condition{State: resources.StateSinkBlocked, Err: err})
	case l.sinkBlocked:
		l.report(l.condition)
	}
	l.sinkBlocked = err != nil
}

// Event is a server-sent event, or one line of a stream of JSON Lines.
type Event = stream.Event

// isStreaming reports whether the responses are streams. The Loop then keeps a connection open and doesn't poll.
func (l *Loop) isStreaming() bool { return l.stream.Framing != "" }

// acquireConnectLimit waits until connect_limit admits a request that may open a stream. The caller must call release
// when the request has ended.
func (l *Loop) acquireConnectLimit(ctx context.Context, host string) (release func(), err error) {
	limit, before := l.stream.ConnectLimit, l.condition
	trying := func(state string, reason error) {
		l.setCondition(cluster.Condition{State: state, Err: cmp.Or(reason, before.Err), Attempts: before.Attempts})
	}
	release, err = l.set.o.Budgets.Enter(ctx, cmp.Or(limit.Group, host), limit, func(reason error) { trying(resources.StateWaiting, reason) })
	if err == nil && l.isStreaming() {
		trying(resources.StateConnecting, nil)
	}
	return release, err
}

// deliveryError wraps an error of Question.Events, which Ask returns unchanged.
type deliveryError struct{ error }

// readStream passes the events of a response to q.Events until the stream ends. It returns nil if the server closed it.
func (l *Loop) readStream(q Question, body io.Reader, abort func()) error {
	l.stream.LastID, l.stream.Warning = q.LastID, nil
	l.setCondition(cluster.Condition{State: resources.StateConnected})
	err := l.stream.Read(body, l.spec.streamLimits(), abort, func(events []Event) error {
		var err error
		resources.Apart(func() { err = q.Events(events) }) // the reading goroutine keeps a small stack
		if err != nil {
			return deliveryError{err}
		}
		if (l.stream.Warning == nil) != (l.condition.Err == nil) {
			l.logAndSetCondition(cluster.Condition{State: resources.StateConnected, Err: l.stream.Warning})
		}
		return nil
	})
	if failed, ok := errors.AsType[deliveryError](err); ok {
		return failed.error
	}
	if errors.Is(err, stream.ErrClosed) {
		return nil
	}
	failure := newTrouble("read the stream of %s: %w", l.spec.Secrets.RedactURL(q.URL), err)
	if errors.Is(err, stream.ErrSilent) {
		failure.State = resources.StateSilent
	}
	return failure
}

// scheduleReconnect reports why a stream is not open, and sets the time of the next attempt. failure is nil if the
// server closed the stream.
func (l *Loop) scheduleReconnect(failure *Trouble) {
	routine := failure == nil && l.stream.Routine
	failure = cmp.Or(failure, newTrouble("%w", stream.ErrClosed))
	delay, failures := l.stream.NextDelay(failure.State == resources.StateAuthFailed, failure.Asked, time.Duration(l.spec.RetryAfterMax))
	l.nextPollAt = time.Now().Add(delay)
	if routine {
		l.setCondition(cluster.Condition{State: resources.StateWaiting, NextTry: l.nextPollAt})
		return
	}
	l.logAndSetCondition(cluster.Condition{State: failure.State, Err: failure, Attempts: failures, NextTry: l.nextPollAt})
}

// acceptEvents adds the headers with which a browser's EventSource asks for server-sent events.
func acceptEvents(header http.Header) {
	header.Set("Accept", stream.MediaType)
	header.Set("Cache-Control", "no-cache")
}

// connectResult returns the label under which an attempt to open a stream is counted.
func connectResult(failure *Trouble, pollResult string) string {
	switch {
	case resources.IsBlocked(failure):
		return resources.ConnectBlocked
	case failure.State == resources.StateAuthFailed:
		return resources.ConnectAuth
	case failure.State == StateThrottled:
		return resources.ConnectThrottled
	case pollResult == resources.PollFailed:
		return resources.ConnectFailed
	}
	return resources.ConnectRejected
}

// countConnection moves the stream to a state in the connection metrics. The empty state removes it.
func (l *Loop) countConnection(state string) {
	switch {
	case !l.isStreaming():
		state = ""
	case state == StateThrottled:
		state = resources.StateBackingOff
	}
	l.set.o.Meter.Connection(l.claim.Key.Kind, l.meteredState, state)
	l.meteredState = state
}

// closeStream reports until when the stream's events were delivered, which is where the next run's gap begins.
func (l *Loop) closeStream() {
	if gap := l.stream.Gap; gap != nil {
		l.condition.Complete = new(gap.From)
		l.claim.Report(l.condition)
	}
	l.countConnection("")
}
