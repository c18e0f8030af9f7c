package polling

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/metrics/rates"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/stream"
	"github.com/drm-cluster/drm/resources/internal/tokens"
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
		if v := h.Get(name); len(v) <= maxValidator && httpguts.ValidHeaderFieldValue(v) {
			return v
		}
		return ""
	}
	return Validators{ETag: kept("ETag"), LastModified: kept("Last-Modified")}
}

// Response is the response to a request of Fetch.
type Response struct {
	URL        *url.URL // the final URL, after redirects
	Status     int
	Header     http.Header
	Body       []byte
	Unchanged  bool // the response was a 304 and has no body
	Streamed   bool // the response was a stream, which was passed to Request.Events
	Validators Validators
	RetryAfter time.Duration // the delay that the server requests before the next poll; 0 if none
}

// Headers returns the headers as expressions see them: names in lower case, and repeated values joined by commas.
func (r *Response) Headers() map[string]string { return httpx.FlattenHeader(r.Header) }

// Request describes what Fetch sends.
type Request struct {
	URL  string // the spec's URL with its secrets filled in, or a URL from the server
	Body []byte // for a POST
	Validators
	// Events is called with each batch of events, possibly empty, while a streaming response lasts. If Events is nil, a
	// stream is read as an ordinary body.
	Events func([]stream.Event) error
	LastID string // sent as Last-Event-ID
	// Fill is httpclient.Request.Fill. It is called once the limits have admitted the request, so a signature is fresh.
	Fill func(*httpclient.Request, tokens.Access) error
}

// Fetch makes a request when the limits admit it. Its error is a *pipeline.Failure, an error of req.Events, or the
// cause of ctx. If the failure is a rejected response, Fetch also returns that response.
func (l *Loop) Fetch(ctx context.Context, req Request) (*Response, error) {
	x := &exchange{Loop: l, Request: req, server: httpx.HostOf(req.URL), releaseHost: func() {}}
	defer x.keepMemory()
	disconnect, err := x.admit(ctx)
	if err == nil {
		defer disconnect()
		err = x.run(ctx)
	}
	if err == nil && x.outlastsStop() {
		return x.resp, nil
	}
	if cause := fence.Cause(ctx); cause != nil {
		return nil, cause
	}
	if err == nil {
		return x.resp, nil
	}
	l.env.Meter.Rates.Count(l.claim.Key, rates.Errors, 1)
	f, failed := errors.AsType[*pipeline.Failure](err)
	if failed && f.Result == metrics.ConnectThrottled && (f.MinDelay > 0 || httpx.IsRateLimit(f.Status)) {
		f.State = control.StateThrottled // unlike a connection, a poll has a state for a requested delay
	}
	if failed && f.Status != 0 {
		return x.resp, err
	}
	return nil, err
}
