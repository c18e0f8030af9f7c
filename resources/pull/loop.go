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
	"github.com/drm-cluster/drm/internal/stream"
	"github.com/drm-cluster/drm/internal/tokens"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
)

// behindAfter is how many polls in a row must take longer than the interval for people to be told, or for how many
// intervals one must wait for its turn.
const behindAfter = 3

// Loop makes the polls of one run, one after the other, and reports how they go. Not for concurrent use.
type Loop struct {
	set     *Set
	ctx     context.Context // while it lasts, something new may be begun
	claim   cluster.Claim   // without its spec
	spec    *Spec
	poster  *post.Poster
	group   string // of host_limit
	pace    *pace
	next    time.Time
	waited  time.Duration     // for turns at the host, in this poll
	served  time.Duration     // until the server began to answer: a long poll is one that is held for as long as nothing is new
	slow    int               // polls in a row that took longer than the interval
	shows   cluster.Condition // but for trouble with the sink
	blocked bool              // by the sink
	polled  bool              // a condition has been reported since the initial one
	stream  *stream.Stream
	counted string // the stream's state in the connection metrics
}

// Outcome is how a poll went through.
type Outcome struct {
	Err   error         // why not all that there was came through; nil: it did
	Asked time.Duration // as of an Answer
}

// Loop returns the Loop of a run that begins now. It connects to nothing yet. The spec was checked.
func (s *Set) Loop(ctx context.Context, spec *Spec, c cluster.Claim, last Last) *Loop {
	return s.StreamLoop(ctx, spec, c, last, stream.New(new(stream.Defaults()), cluster.Claim{}, ""))
}

// StreamLoop is like Loop, for a built-in kind that configures streams and stores their state.
func (s *Set) StreamLoop(ctx context.Context, spec *Spec, c cluster.Claim, last Last, events *stream.Stream) *Loop {
	now := time.Now()
	l := &Loop{
		set: s, ctx: ctx, claim: c, spec: spec, group: spec.group(), pace: newPace(spec, c, now), shows: cluster.Condition{State: StateReady},
		stream: events,
		poster: s.o.Clients.Open(&post.Target{Endpoint: spec.Endpoint}, spec.Network, 0),
	}
	l.claim.Spec, l.claim.Past = nil, nil // thousands of specs are not to be kept in memory twice
	l.pace.prompt = l.isStreaming()
	l.next = l.pace.first(now, last)
	switch {
	case l.isStreaming() && (c.Past == nil || c.Past.Attempts == 0):
		l.shows.State = resources.StateConnecting
	case c.Past != nil:
		l.shows = *c.Past
		l.shows.NextTry, l.shows.Complete = l.next, nil
	}
	l.report(l.shows)
	return l
}

// UseTokens makes the polls share the tokens of the run. Call it before the first poll.
func (l *Loop) UseTokens(cache *tokens.Cache) { l.poster.UseTokens(cache) }

// Run polls at each time until the context ends, and returns its cause, or an error of poll that is no *Trouble. Each
// poll is made on a goroutine of its own: idle ones are to keep small stacks.
func (l *Loop) Run(poll func(began time.Time) (Outcome, error)) error {
	defer l.closeStream()
	for {
		if err := resources.Wait(l.ctx, time.Until(l.next)); err != nil {
			return err
		}
		var err error
		resources.Apart(func() { err = l.Poll(poll) })
		if err != nil {
			return err
		}
	}
}

// Poll makes one poll now, reports how it went, and sets when the next is due. A *Trouble is reported, any other error
// ends the run.
func (l *Loop) Poll(poll func(began time.Time) (Outcome, error)) error {
	began := time.Now()
	l.waited, l.served = 0, 0
	o, err := poll(began)
	now := time.Now()
	why, failed := errors.AsType[*Trouble](err)
	switch {
	case l.ctx.Err() != nil:
		return resources.Cause(l.ctx)
	case err != nil && !failed:
		return err
	case l.isStreaming():
		l.scheduleReconnect(why)
		return nil
	case failed:
		l.next = l.pace.failed(now, why.Asked)
		l.warn(cluster.Condition{State: why.State, Err: why, Attempts: l.pace.failures, NextTry: l.next})
		return nil
	}
	l.next = l.pace.next(began, now, o.Asked)
	shows := cluster.Condition{State: StatePartial, Err: o.Err}
	if o.Err == nil {
		shows = l.keepsUp(now.Sub(began) - l.served)
	}
	l.warn(shows)
	return nil
}

// keepsUp judges how long a poll that went well took, and says what to change when they can't be made as often as they
// should.
func (l *Loop) keepsUp(took time.Duration) cluster.Condition {
	interval := time.Duration(l.spec.Interval)
	if took <= interval {
		l.slow = 0
		return cluster.Condition{State: StateReady}
	}
	l.slow++
	switch {
	case l.slow < behindAfter && l.waited < behindAfter*interval:
		return cluster.Condition{State: StateReady}
	case took-l.waited <= interval:
		return l.crowded()
	}
	return l.behind("each takes longer than that, with what comes of it; raise interval")
}

func (l *Loop) crowded() cluster.Condition {
	limits := fmt.Sprintf("concurrency is %d", l.spec.HostLimit.Concurrency)
	if rate := l.spec.HostLimit.Rate; rate != (resources.Rate{}) {
		limits += fmt.Sprintf(", rate %d in %s", rate.N, rate.Per)
	}
	return l.behind(fmt.Sprintf("they wait for their turn at %s; raise host_limit (%s), or interval", l.group, limits))
}

func (l *Loop) behind(why string) cluster.Condition {
	return cluster.Condition{State: StateBehind, Err: fmt.Errorf("polls are made less often than every %s, since %s", time.Duration(l.spec.Interval), why)}
}

// warn shows a condition, and logs its error if that is new.
func (l *Loop) warn(c cluster.Condition) {
	if c.Err != nil && (c.Attempts > 0 || l.shows.Err == nil || l.shows.Err.Error() != c.Err.Error()) {
		l.set.o.Log.Warn("poll", "kind", l.claim.Key.Kind, "resource", l.claim.Key.ID, "epoch", l.claim.Epoch, "url", resources.RedactURL(l.spec.URL),
			"state", c.State, "next_in", time.Until(l.next).Round(time.Millisecond), "err", c.Err)
	}
	l.show(c)
}

// show reports a condition unless nothing has changed.
func (l *Loop) show(c cluster.Condition) {
	if c.Err == nil && l.shows.Err == nil && c.State == l.shows.State && l.polled {
		return
	}
	l.shows, l.polled = c, true
	l.report(c)
}

func (l *Loop) report(c cluster.Condition) {
	l.countConnection(c.State)
	l.claim.Report(c)
}

// SinkTrouble reports how attempts to hand something to the sink go, which has precedence over all else. It is for
// sink.Set.Open, and called during a poll only.
func (l *Loop) SinkTrouble(err error) {
	switch {
	case err != nil:
		l.report(cluster.Condition{State: resources.StateSinkBlocked, Err: err})
	case l.blocked:
		l.report(l.shows)
	}
	l.blocked = err != nil
}

// Event is a server-sent event, or one line of a stream of JSON Lines.
type Event = stream.Event

// isStreaming reports whether the responses are streams. The Loop then keeps a connection open and doesn't poll.
func (l *Loop) isStreaming() bool { return l.stream.Framing != "" }

// enterConnectLimit waits until connect_limit admits a request that may open a stream. The caller must call release
// when the request has ended.
func (l *Loop) enterConnectLimit(ctx context.Context, host string) (release func(), err error) {
	limit, before := l.stream.ConnectLimit, l.shows
	trying := func(state string, reason error) {
		l.show(cluster.Condition{State: state, Err: cmp.Or(reason, before.Err), Attempts: before.Attempts})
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
	l.show(cluster.Condition{State: resources.StateConnected})
	err := l.stream.Read(body, l.spec.limits(), abort, func(events []Event) error {
		var err error
		resources.Apart(func() { err = q.Events(events) }) // the reading goroutine keeps a small stack
		if err != nil {
			return deliveryError{err}
		}
		if (l.stream.Warning == nil) != (l.shows.Err == nil) {
			l.warn(cluster.Condition{State: resources.StateConnected, Err: l.stream.Warning})
		}
		return nil
	})
	if failed, ok := errors.AsType[deliveryError](err); ok {
		return failed.error
	}
	if errors.Is(err, stream.ErrClosed) {
		return nil
	}
	why := trouble("read the stream of %s: %w", l.spec.Secrets.RedactURL(q.URL), err)
	if errors.Is(err, stream.ErrSilent) {
		why.State = resources.StateSilent
	}
	return why
}

// scheduleReconnect reports why a stream is not open, and sets the time of the next attempt. why is nil if the server
// has closed the stream.
func (l *Loop) scheduleReconnect(why *Trouble) {
	routine := why == nil && l.stream.Routine
	why = cmp.Or(why, trouble("%w", stream.ErrClosed))
	delay, failures := l.stream.NextDelay(why.State == resources.StateAuthFailed, why.Asked, time.Duration(l.spec.RetryAfterMax))
	l.next = time.Now().Add(delay)
	if routine {
		l.show(cluster.Condition{State: resources.StateWaiting, NextTry: l.next})
		return
	}
	l.warn(cluster.Condition{State: why.State, Err: why, Attempts: failures, NextTry: l.next})
}

// acceptEvents adds the headers with which a browser's EventSource asks for server-sent events.
func acceptEvents(header http.Header) {
	header.Set("Accept", stream.MediaType)
	header.Set("Cache-Control", "no-cache")
}

// connectResult returns the label under which an attempt to open a stream is counted.
func connectResult(why *Trouble, pollResult string) string {
	switch {
	case resources.IsBlocked(why):
		return resources.ConnectBlocked
	case why.State == resources.StateAuthFailed:
		return resources.ConnectAuth
	case why.State == StateThrottled:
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
	l.set.o.Meter.Connection(l.claim.Key.Kind, l.counted, state)
	l.counted = state
}

// closeStream reports until when the stream's events were delivered, which is where the next run's gap begins.
func (l *Loop) closeStream() {
	if gap := l.stream.Gap; gap != nil {
		l.shows.Complete = new(gap.From)
		l.claim.Report(l.shows)
	}
	l.countConnection("")
}
