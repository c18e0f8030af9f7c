package pull

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/feed/ctxerr"
	"github.com/drm-cluster/drm/internal/feed/httpx"
	"github.com/drm-cluster/drm/internal/feed/rates"
	"github.com/drm-cluster/drm/internal/feed/stream"
	"github.com/drm-cluster/drm/internal/feed/tokens"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
)

// Validators are the values of a response that make the next request conditional (RFC 9110, section 8.8). They are sent
// back unchanged.
type Validators struct {
	ETag         string `json:"etag,omitempty"`
	LastModified string `json:"last_modified,omitempty"`
}

// maxValidator is the size limit of a stored validator, in bytes. Dropping a longer one only costs a full response.
const maxValidator = 1 << 10

// parseValidators returns the validators in h that are reliable and safe to send back.
func parseValidators(h http.Header) Validators {
	if modified := h.Get("Last-Modified"); modified != "" && modified == h.Get("Date") && h.Get("ETag") == "" {
		return Validators{} // the content may change again within that second (RFC 9110, section 8.8.2.2)
	}
	kept := func(name string) string {
		if v := h.Get(name); len(v) <= maxValidator && resources.IsHeaderValue(v) {
			return v
		}
		return ""
	}
	return Validators{ETag: kept("ETag"), LastModified: kept("Last-Modified")}
}

// Answer is a response whose status is in success_status, or a 304 to a conditional request.
type Answer struct {
	URL        *url.URL // the final URL, after redirects
	Status     int
	Header     http.Header
	Body       []byte
	Unchanged  bool // the response was a 304 and has no body
	Streamed   bool // the response was a stream, which was passed to Question.Events
	Validators Validators
	Asked      time.Duration // the delay that the server requests before the next poll; 0 if none
}

// Headers returns the headers as expressions see them: names in lower case, and repeated values joined by commas.
func (a *Answer) Headers() map[string]string { return httpx.FlattenHeader(a.Header) }

// Trouble is a retryable poll failure. The Loop reports it and backs off.
type Trouble struct {
	State string        // the state to report
	Asked time.Duration // see Answer.Asked
	Err   error

	Answer *Answer // the response, if its status was rejected
}

// Error returns the message of t.Err.
func (t *Trouble) Error() string { return t.Err.Error() }

// Unwrap returns t.Err.
func (t *Trouble) Unwrap() error { return t.Err }

// newTrouble returns a *Trouble with the state backing_off and a formatted error.
func newTrouble(format string, args ...any) *Trouble {
	return &Trouble{State: resources.StateBackingOff, Err: fmt.Errorf(format, args...)}
}

// Question describes a request for Ask.
type Question struct {
	URL  string // the spec's URL with its secrets filled in, or a URL from the server
	Body []byte // for a POST
	Validators
	// Events is called with each batch of events, possibly empty, while a streaming response lasts. If Events is nil, a
	// stream is read as an ordinary body.
	Events func([]Event) error
	LastID string // sent as Last-Event-ID
}

// Get is like Ask, with the spec's body and without streaming.
func (l *Loop) Get(ctx context.Context, url string, v Validators) (*Answer, error) {
	return l.Ask(ctx, Question{URL: url, Body: []byte(l.spec.Body), Validators: v})
}

// Address returns the spec's URL with its secrets filled in. The error is a *Trouble.
func (l *Loop) Address() (string, error) {
	to, err := l.spec.Address()
	if err != nil {
		return "", newTrouble("poll: %w", err)
	}
	return to, nil
}

// Ask makes a request when the limits admit it. Its error is a *Trouble, an error of q.Events, or the cause of ctx.
func (l *Loop) Ask(ctx context.Context, q Question) (*Answer, error) {
	host := resources.HostOf(q.URL)
	if d := l.set.o.Budgets.Resting(host); d > 0 {
		failure := newTrouble("poll %s: the server has rate limited this node; waiting for the requested delay", l.spec.Secrets.RedactURL(q.URL))
		failure.State, failure.Asked = StateThrottled, d
		return nil, failure
	}
	disconnect, err := l.acquireConnectLimit(ctx, host)
	if err != nil {
		return nil, err
	}
	defer disconnect()
	release, err := l.acquireHost(ctx)
	if err != nil {
		return nil, err
	}
	x := &exchange{Loop: l, Question: q, releaseHost: sync.OnceFunc(release)}
	err = x.run(ctx)
	if cause := resources.Cause(ctx); cause != nil {
		return nil, cause
	}
	if err != nil {
		l.set.o.Meter.Rates.Count(l.claim.Key, rates.Errors, 1)
		return nil, err
	}
	return x.answer, nil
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

// rejectStatus returns the *Trouble for a response with an unexpected status. bare means that the request was
// redirected to another origin and carried no credentials, so the configured ones may be valid.
func (l *Loop) rejectStatus(a *Answer, bare bool, body []byte) *Trouble {
	text := http.StatusText(a.Status) + resources.Said(body)
	if a.Status == http.StatusNotModified {
		text += ", although the request was not conditional"
	}
	if bare {
		text += "; the request was redirected to this other origin, which does not receive headers and auth; to send them, make it the url"
	}
	failure := newTrouble("poll %s: the server responded %d %s", l.spec.Secrets.RedactURL(a.URL.String()), a.Status, text)
	a.Body = body
	failure.Asked, failure.Answer = a.Asked, a
	switch {
	case a.Status == http.StatusForbidden && a.Asked == 0 && bytes.Contains(bytes.ToLower(body), []byte("rate limit")):
		failure.State, failure.Asked = StateThrottled, time.Minute // some of GitHub's rate limit responses have no header
	case a.Status == http.StatusTooManyRequests || a.Asked > 0:
		failure.State = StateThrottled
	case a.Status == http.StatusUnauthorized || a.Status == http.StatusForbidden:
		failure.State = resources.StateAuthFailed
	}
	return failure
}

// exchange is one request of a Loop, with its response.
type exchange struct {
	*Loop
	Question
	releaseHost func() // releases the host_limit slot; idempotent

	answer   *Answer
	result   string    // the label under which the request is counted
	body     io.Reader // decompressed
	cleanups []func()  // called after the request is canceled
}

// run sends the request, reads the response to its end, and records metrics. The error is a *Trouble or an error of
// Question.Events.
func (x *exchange) run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer func() {
		cancel(nil)
		for _, cleanup := range x.cleanups {
			cleanup()
		}
		x.releaseHost()
	}()
	timeout, startedAt := time.Duration(x.spec.Timeout), time.Now()
	timeoutTimer := time.AfterFunc(timeout, func() { cancel(fmt.Errorf("no complete response within %s (timeout)", timeout)) })
	var err error
	resources.Apart(func() { err = x.doRequest(ctx) }) // a goroutine that reads a stream keeps a small stack
	timeoutTimer.Stop()
	meter, kind := &x.set.o.Meter, x.claim.Key.Kind
	meter.Poll(kind, x.result, time.Since(startedAt))
	if err != nil {
		failure, ok := errors.AsType[*Trouble](err)
		if !ok {
			failure = newTrouble("%w", explainInterruption(ctx, err))
		}
		if errors.Is(err, tokens.ErrRefused) {
			failure.State = resources.StateAuthFailed
		}
		if x.isStreaming() {
			meter.Connect(kind, connectResult(failure, x.result))
		}
		return failure
	}
	if !x.answer.Streamed {
		return nil
	}
	x.releaseHost()
	meter.Connect(kind, resources.ConnectOK)
	return x.readStream(x.Question, x.body, func() { cancel(nil) })
}

// doRequest sends the request and checks the status. It reads the body unless the response is a stream.
func (x *exchange) doRequest(ctx context.Context) error {
	// RFC 9110, section 13.1.2: for a method other than GET, a matching validator makes the request fail.
	if !x.spec.Conditional || x.spec.Method != http.MethodGet || x.isStreaming() {
		x.Validators = Validators{}
	}
	x.result = resources.PollFailed
	startedAt := time.Now()
	resp, err := x.fetch(ctx)
	if err != nil {
		return err
	}
	x.cleanups = append(x.cleanups, func() { _ = resp.Body.Close() })
	x.answer = &Answer{
		URL: resp.URL, Status: resp.Status, Header: resp.Header, Validators: parseValidators(resp.Header),
		Asked: x.spec.requestedDelay(resp.Header, resp.Status, time.Now()),
	}
	x.result = resources.PollResult(resp.Status)
	switch notModified := resp.Status == http.StatusNotModified; {
	case notModified && x.Validators != Validators{}:
		x.answer.Unchanged = true
		return nil
	case notModified || !resources.HasStatus(x.spec.SuccessStatus, resp.Status):
		failure := x.rejectStatus(x.answer, resp.Bare, readErrorBody(resp))
		if resources.TooMany(resp.Status) {
			x.set.o.Budgets.Rest(resources.HostOf(x.URL), failure.Asked)
		}
		return failure
	case resp.Status == http.StatusNoContent && x.isStreaming():
		failure := newTrouble("open the stream of %s: the server responded 204 No Content, which asks clients not to reconnect", x.spec.Secrets.RedactURL(x.URL))
		failure.Asked = max(x.answer.Asked, time.Duration(x.spec.Interval))
		return failure
	}
	x.serverTime += time.Since(startedAt)
	if err := x.openBody(resp); err != nil {
		x.result = resources.PollFailed
		return fmt.Errorf("read the response of %s: %w", x.spec.Secrets.RedactURL(x.URL), explainInterruption(ctx, err))
	}
	return nil
}

// fetch sends the request. It asks for server-sent events only if the last response had them, or if the server responds
// 406 to a request without Accept. Always asking would turn polling into streaming on servers that offer both.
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

// openBody detects whether a successful response is a stream, and reads the body if it is not.
func (x *exchange) openBody(resp *post.Response) (err error) {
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
			body, stop := x.stream.Probe(x.body, x.spec.streamLimits())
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

// explainInterruption returns the cause of ctx instead of err if err only reports that ctx has ended.
func explainInterruption(ctx context.Context, err error) error {
	if ended := ctx.Err(); ended != nil && errors.Is(err, ended) {
		return fmt.Errorf("poll: %w", ctxerr.PreferCause(ctx, err))
	}
	return err
}

// decompressBody returns a reader of the decompressed body. It reads nothing yet.
func decompressBody(resp *post.Response) (io.Reader, error) {
	switch encoding := strings.ToLower(strings.TrimSpace(resp.Header.Get("Content-Encoding"))); encoding {
	case "", "identity":
		return resp.Body, nil
	case "gzip", "x-gzip":
		return &gzipReader{from: resp.Body}, nil
	default:
		return nil, fmt.Errorf("unsupported Content-Encoding %q", encoding)
	}
}

// gzipReader reads the gzip header at the first Read, because a stream may send it only with its first event.
type gzipReader struct {
	from io.Reader
	gzip *gzip.Reader
}

func (r *gzipReader) Read(p []byte) (n int, err error) {
	if r.gzip == nil {
		r.gzip, err = gzip.NewReader(r.from)
	}
	if err == nil {
		n, err = r.gzip.Read(p)
	}
	if err != nil && err != io.EOF { //nolint:errorlint // readers return io.EOF unwrapped
		err = fmt.Errorf("decompress: %w", err)
	}
	return n, err
}

// readBody reads a decompressed body, and fails as soon as it exceeds max_body. A few kilobytes of compressed zeros can
// expand to gigabytes.
func (s *Spec) readBody(from io.Reader) ([]byte, error) {
	body, err := io.ReadAll(io.LimitReader(from, int64(s.MaxBody)+1))
	switch {
	case err != nil:
		return nil, err
	case len(body) > int(s.MaxBody):
		size, _ := s.MaxBody.MarshalText() // never fails
		return nil, fmt.Errorf("the body has more than %s; see max_body", size)
	}
	return body, nil
}

// readErrorBody returns the start of an error response's body. It ignores read errors, because the status is enough.
func readErrorBody(resp *post.Response) (start []byte) {
	if body, err := decompressBody(resp); err == nil {
		start, _ = io.ReadAll(io.LimitReader(body, 64<<10))
	}
	return start
}

func (s *Spec) streamLimits() stream.Limits {
	return stream.Limits{Timeout: time.Duration(s.Timeout), MaxSize: int(s.MaxBody)}
}
