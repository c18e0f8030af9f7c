package polling

import (
	"cmp"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/stream"
)

// isStreaming reports whether the responses are streams. The Loop then keeps a connection open and doesn't poll.
func (l *Loop) isStreaming() bool { return l.stream.Framing != "" }

// readStream passes the events of a response to req.Events until the stream ends. It returns nil if the server closed
// it, and an error of req.Events unchanged.
func (l *Loop) readStream(req Request, body io.Reader, abort func()) error {
	l.stream.LastID = req.LastID
	footprint.RunOnTemporaryStack(func() { l.connector.ShowConnected() }) // the reading goroutine keeps a small stack
	var deliveryErr error
	err := l.stream.Read(body, l.spec.streamLimits(), abort, func(events []stream.Event) error {
		footprint.RunOnTemporaryStack(func() { deliveryErr = req.Events(events) })
		return deliveryErr
	})
	if deliveryErr != nil || errors.Is(err, stream.ErrClosed) {
		return deliveryErr
	}
	failure := pipeline.NewFailure(pipeline.RetryBackoff, "read the stream of %s: %w", l.spec.RedactURL(req.URL), err)
	if errors.Is(err, stream.ErrSilent) {
		failure.State = control.StateSilent
	}
	return failure
}

// scheduleReconnect reports why a stream is not open, and sets the time of the next attempt. f is nil if the
// server closed the stream.
func (l *Loop) scheduleReconnect(f *pipeline.Failure) {
	f = cmp.Or(f, pipeline.NewFailure(pipeline.RetryBackoff, "%w", stream.ErrClosed))
	l.stream.DescribeEnd(f, time.Duration(l.spec.RetryAfterMax))
	c := l.connector.ScheduleRetry("connection lost", f)
	l.nextPollAt, c.Err = c.NextTry, l.secrets.HideError(c.Err)
	l.setCondition(c)
}

// acceptEvents adds the headers with which a browser's EventSource asks for server-sent events.
func acceptEvents(header http.Header) {
	header.Set("Accept", stream.MediaType)
	header.Set("Cache-Control", "no-cache")
}

// countConnection moves the stream to a state in the connection metrics. The empty state removes it.
func (l *Loop) countConnection(state string) {
	switch {
	case !l.isStreaming():
		state = ""
	case state == control.StateThrottled:
		state = control.StateBackingOff
	}
	l.stream.Gauge.Set(state)
}

// closeStream reports until when the stream's events were delivered, which is where the next run's gap begins.
func (l *Loop) closeStream() {
	if gap := l.stream.Gap; gap != nil {
		l.condition.Complete = new(gap.From)
		l.claim.Report(l.condition)
	}
	l.countConnection("")
}
