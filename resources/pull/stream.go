package pull

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/stream"
	"github.com/drm-cluster/drm/resources"
)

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
