package polling

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/stream"
)

// exchange is one request of a Loop, with its response.
type exchange struct {
	*Loop
	Request
	server      string          // the host:port of the URL
	releaseHost func()          // releases the host_limit slot; idempotent
	open        context.Context // ends if the response is closed for lack of memory; nil until watchResponse
	stopExpiry  func()          // see awaitMemory; may be nil
	granted     int             // the size that awaitRoom has last asked for

	resp     *Response
	raw      *httpclient.Response
	result   string    // the label under which the request is counted
	body     io.Reader // decompressed
	cleanups []func()  // called after the request is canceled
}

// run sends the request, reads the response to its end, and records metrics. The error is a *pipeline.Failure or an
// error of Request.Events.
func (x *exchange) run(ctx context.Context) error {
	timeout, startedAt := limit.WithTimeout(x.connector.Bind(ctx), time.Duration(x.spec.Timeout), timeoutError(x.spec.Timeout)), time.Now()
	defer func() {
		timeout.Cancel()
		for _, cleanup := range x.cleanups {
			cleanup()
		}
		x.releaseHost()
	}()
	var err error
	if x.hasReadBody {
		err = x.doRequest(timeout)
	} else {
		footprint.RunOnTemporaryStack(func() { err = x.doRequest(timeout) }) // a goroutine that reads a stream keeps a small stack
	}
	x.hasReadBody = err == nil && !x.resp.Streamed
	timeout.Stop()
	x.timedOut = fence.Ended(timeout)
	if err != nil {
		failure, ok := errors.AsType[*pipeline.Failure](err)
		if !ok {
			failure = pipeline.ClassifyError(explainInterruption(timeout, err))
		}
		return x.countFailure(time.Since(startedAt), failure)
	}
	x.env.Meter.Poll(x.claim.Key.Kind, x.result, time.Since(startedAt))
	if !x.resp.Streamed {
		limit.PaceStep(ctx) // before the response is parsed
		return nil
	}
	x.releaseHost()
	if x.stream.Memory != nil {
		x.stream.Memory.Release() // a probe may have acquired it
	}
	if x.stream.Feed.Hold(0); x.stream.Feed != nil && x.open == nil { // a probe may have had to wait
		x.cleanups = append(x.cleanups, x.stream.Feed.WatchResponse(x.raw, func(error) {})) // it reconnects once it has room
	}
	x.env.Meter.Connect(x.claim.Key.Kind, metrics.ConnectOK)
	defer limit.FindProcessor(ctx).Continue(ctx)
	return x.readStream(x.Request, x.body, timeout.Cancel)
}

// countFailure records a failed request in the metrics, and returns failure.
func (x *exchange) countFailure(took time.Duration, failure *pipeline.Failure) error {
	x.env.Meter.Poll(x.claim.Key.Kind, x.result, took)
	if x.isStreaming() {
		x.env.Meter.Connect(x.claim.Key.Kind, failure.Result)
	}
	return failure
}

// timeoutError is the error for an expired timeout of the given length.
type timeoutError cluster.Duration

func (e timeoutError) Error() string {
	return fmt.Sprintf("no complete response within %s (timeout)", time.Duration(e))
}

// doRequest sends the request and checks the status. It reads the body unless the response is a stream.
func (x *exchange) doRequest(ctx context.Context) error {
	// RFC 9110, section 13.1.2: for a method other than GET, a matching validator makes the request fail.
	if !x.spec.Conditional || x.spec.Method != http.MethodGet || x.isStreaming() {
		x.Validators = Validators{}
	}
	x.result = metrics.PollFailed
	startedAt := time.Now()
	defer x.connector.EndTurn(&pipeline.Failure{}) // unless a response has ended it
	resp, err := x.fetch(x.bindHostSlot(ctx))
	if err != nil {
		return err
	}
	x.connector.EndTurn(&pipeline.Failure{Status: resp.Status})
	x.cleanups = append(x.cleanups, func() { _ = resp.Body.Close() })
	x.resp = &Response{
		URL: resp.URL, Status: resp.Status, Header: resp.Header, Validators: parseValidators(resp.Header),
		RetryAfter: x.spec.requestedDelay(resp.Header, resp.Status, time.Now()),
	}
	x.result, x.raw = metrics.PollResult(resp.Status), resp
	switch notModified := resp.Status == http.StatusNotModified; {
	case notModified && x.Validators != Validators{}:
		x.resp.Unchanged = true
	case notModified || !specs.HasStatus(x.spec.SuccessStatus, resp.Status):
		x.resp.Body = readErrorBody(resp)
		failure := x.rejectStatus(resp.Bare)
		x.connector.RecordResponse(x.server, failure)
		return failure
	case resp.Status == http.StatusNoContent && x.isStreaming():
		failure := pipeline.NewFailure(pipeline.RetryBackoff, "open the stream of %s: the server responded 204 No Content, which asks clients not to reconnect", x.spec.RedactURL(x.URL))
		failure.MinDelay = max(x.resp.RetryAfter, time.Duration(x.spec.Interval))
		return failure
	}
	if x.connector.RecordResponse(x.server, nil); x.resp.Unchanged {
		return nil
	}
	x.serverTime += time.Since(startedAt)
	if err := x.openBody(ctx, resp); err != nil {
		x.result = metrics.PollFailed
		return fmt.Errorf("read the response of %s: %w", x.spec.RedactURL(x.URL), explainInterruption(ctx, err))
	}
	if response := x.resp; !response.Streamed && !resp.Bare && x.rules.MatchResponse(response.Status, response.Header, response.Body) {
		return x.rejectStatus(false)
	}
	return nil
}

// rejectStatus returns the failure for x.answer, which has an unexpected status or matches a rule of control. bare means
// that the request was redirected to another origin and carried no credentials.
func (x *exchange) rejectStatus(bare bool) *pipeline.Failure {
	resp := x.resp
	f := pipeline.ClassifyResponse("poll "+x.spec.RedactURL(resp.URL.String()), pipeline.Response{
		Status: resp.Status, Header: resp.Header, Body: resp.Body, RetryAfter: resp.RetryAfter, Anonymous: bare, HasLogin: x.spec.Auth.NeedsToken(), Rules: x.rules,
	})
	if resp.Status == http.StatusNotModified {
		f.Err = fmt.Errorf("%w, although the request was not conditional", f.Err)
	}
	return f
}

// fetch sends the request. It asks for server-sent events only if the last response had them, or if the server responds
// 406 to a request without Accept. Always asking would turn polling into streaming on servers that offer both.
func (x *exchange) fetch(ctx context.Context) (*httpclient.Response, error) {
	r := httpclient.Request{
		Method: x.spec.Method, URL: x.URL, Body: x.Body, Redirects: maxRedirects, Fill: x.Fill,
		Header: http.Header{"Accept-Encoding": {"gzip"}}, Default: http.Header{"User-Agent": {x.env.Agent}},
		Finite: x.Events == nil || x.stream.Mode == stream.Never || x.stream.Finite && !x.isStreaming(),
	}
	r.Header.Set(cluster.FenceHeader, strconv.FormatInt(x.claim.Epoch, 10))
	for _, h := range [...][2]string{{"Last-Event-ID", x.LastID}, {"If-None-Match", x.ETag}, {"If-Modified-Since", x.LastModified}} {
		if h[1] != "" {
			r.Header.Set(h[0], h[1])
		}
	}
	if len(r.Body) > 0 && json.Valid(r.Body) {
		r.Default.Set("Content-Type", "application/json")
	}
	if x.stream.Framing != stream.SSE {
		resp, err := x.client.Fetch(ctx, r)
		if err != nil || resp.Status != http.StatusNotAcceptable || x.Events == nil || x.stream.Mode != stream.Auto || x.spec.Headers.Has("Accept") {
			return resp, err
		}
		_ = resp.Body.Close()
	}
	acceptEvents(r.Default)
	return x.client.Fetch(ctx, r)
}

// openBody detects whether a successful response is a stream, and reads the body if it is not.
func (x *exchange) openBody(ctx context.Context, resp *httpclient.Response) (err error) {
	x.keepMemory()
	x.body, err = decompressBody(resp)
	if err != nil {
		return err
	}
	if x.Events != nil {
		probe, err := x.stream.Detect(resp.Header)
		if err != nil {
			return err
		}
		if probe {
			x.releaseHost()
			body, stop := x.stream.Probe(ctx, x.body, x.spec.streamLimits(), x.awaitDownload(ctx, 0, int(x.spec.MaxBody)))
			x.body, x.cleanups = body, append(x.cleanups, stop)
		}
		x.resp.Streamed = x.isStreaming()
	}
	if !x.resp.Streamed {
		x.resp.Body, err = x.readBody(ctx, resp.Header)
		if x.stream.Finite = err == nil; err == nil {
			x.lastSize = max(len(x.resp.Body), 1)
		}
		x.stream.Feed.Hold(len(x.resp.Body))
	}
	return err
}

// explainInterruption returns the cause of ctx instead of err if err only reports that ctx has ended.
func explainInterruption(ctx context.Context, err error) error {
	if ended := ctx.Err(); ended != nil && errors.Is(err, ended) {
		return fmt.Errorf("poll: %w", fence.PreferCause(ctx, err))
	}
	return err
}
