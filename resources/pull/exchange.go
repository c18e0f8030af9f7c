package pull

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/drm-cluster/drm/internal/stream"
	"github.com/drm-cluster/drm/internal/tokens"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
)

// exchange is one request of a Loop, with its response.
type exchange struct {
	*Loop
	Question
	leaveHost func() // gives the turn at the host back; it may be called again

	answer   *Answer
	result   string    // the label under which the request is counted
	body     io.Reader // decompressed
	cleanups []func()  // called after the request is cancelled
}

// run makes the request and reads the response to its end.
func (x *exchange) run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer func() {
		cancel(nil)
		for _, cleanup := range x.cleanups {
			cleanup()
		}
		x.leaveHost()
	}()
	limit, began := time.Duration(x.spec.Timeout), time.Now()
	late := time.AfterFunc(limit, func() { cancel(fmt.Errorf("no whole answer within %s (timeout)", limit)) })
	var err error
	resources.Apart(func() { err = x.request(ctx) }) // a goroutine that reads a stream keeps a small stack
	late.Stop()
	meter, kind := &x.set.o.Meter, x.claim.Key.Kind
	meter.Poll(kind, x.result, time.Since(began))
	if err != nil {
		why, ok := errors.AsType[*Trouble](err)
		if !ok {
			why = trouble("%w", overdue(ctx, err))
		}
		if errors.Is(err, tokens.ErrRefused) {
			why.State = resources.StateAuthFailed
		}
		if x.isStreaming() {
			meter.Connect(kind, connectResult(why, x.result))
		}
		return why
	}
	if !x.answer.Streamed {
		return nil
	}
	x.leaveHost()
	meter.Connect(kind, resources.ConnectOK)
	return x.readStream(x.Question, x.body, func() { cancel(nil) })
}

// request makes the request. It reads the body unless that is a stream.
func (x *exchange) request(ctx context.Context) error {
	// RFC 9110, section 13.1.2: with another method than GET, a match would be a failure.
	if !x.spec.Conditional || x.spec.Method != http.MethodGet || x.isStreaming() {
		x.Validators = Validators{}
	}
	x.result = resources.PollFailed
	began := time.Now()
	resp, err := x.fetch(ctx)
	if err != nil {
		return err
	}
	x.cleanups = append(x.cleanups, func() { _ = resp.Body.Close() })
	x.answer = &Answer{
		URL: resp.URL, Status: resp.Status, Header: resp.Header, Validators: validators(resp.Header),
		Asked: x.spec.asked(resp.Header, resp.Status, time.Now()),
	}
	x.result = resources.PollResult(resp.Status)
	switch same := resp.Status == http.StatusNotModified; {
	case same && x.Validators != Validators{}:
		x.answer.Unchanged = true
		return nil
	case same || !resources.HasStatus(x.spec.SuccessStatus, resp.Status):
		why := x.refused(x.answer, resp.Bare, readErrorBody(resp))
		if resources.TooMany(resp.Status) {
			x.set.o.Budgets.Rest(resources.HostOf(x.URL), why.Asked)
		}
		return why
	case resp.Status == http.StatusNoContent && x.isStreaming():
		why := trouble("open the stream of %s: it answered 204 No Content, which asks clients not to reconnect", x.spec.Secrets.RedactURL(x.URL))
		why.Asked = max(x.answer.Asked, time.Duration(x.spec.Interval))
		return why
	}
	x.served += time.Since(began)
	if err := x.openBody(resp); err != nil {
		x.result = resources.PollFailed
		return fmt.Errorf("read the answer of %s: %w", x.spec.Secrets.RedactURL(x.URL), overdue(ctx, err))
	}
	return nil
}

// fetch sends the request. It asks for server-sent events if the last response had them, or if the server answers 406
// to a request without Accept. To ask always would turn the polls of servers that offer both into streams.
func (x *exchange) fetch(ctx context.Context) (*post.Response, error) {
	r := post.Request{
		Method: x.spec.Method, URL: x.URL, Body: x.Body, Redirects: maxRedirects,
		Header: http.Header{"Accept-Encoding": {"gzip"}}, Default: http.Header{"User-Agent": {x.set.o.Agent}},
	}
	r.Header.Set(resources.FenceHeader, strconv.FormatInt(x.claim.Epoch, 10))
	for name, value := range map[string]string{"Last-Event-ID": x.LastID, "If-None-Match": x.ETag, "If-Modified-Since": x.LastModified} {
		if value != "" {
			r.Header.Set(name, value)
		}
	}
	if json.Valid(x.Body) {
		r.Default.Set("Content-Type", "application/json")
	}
	if x.stream.Framing != stream.SSE {
		resp, err := x.poster.Fetch(ctx, r)
		if err != nil || resp.Status != http.StatusNotAcceptable || x.Events == nil || x.stream.Mode != stream.Auto || x.spec.Headers.Has("Accept") {
			return resp, err
		}
		_ = resp.Body.Close()
	}
	acceptEvents(r.Default)
	return x.poster.Fetch(ctx, r)
}

// openBody finds out whether a successful response is a stream, and reads it if it is not.
func (x *exchange) openBody(resp *post.Response) (err error) {
	if x.body, err = decompressBody(resp); err != nil {
		return err
	}
	if x.Events != nil {
		probe, err := x.stream.Detect(resp.Header)
		if err != nil {
			return err
		}
		if probe {
			x.leaveHost()
			body, stop := x.stream.Probe(x.body, x.spec.limits())
			x.body, x.cleanups = body, append(x.cleanups, stop)
		}
		x.answer.Streamed = x.isStreaming()
	}
	if !x.answer.Streamed {
		x.answer.Body, err = x.spec.readBody(x.body)
		x.stream.Finite = err == nil
	}
	return err
}

// overdue returns the cause of ctx in place of an error that only says that ctx has ended.
func overdue(ctx context.Context, err error) error {
	if cause := resources.Cause(ctx); cause != nil && errors.Is(err, ctx.Err()) {
		return fmt.Errorf("poll: %w", cause)
	}
	return err
}
