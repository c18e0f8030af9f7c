package webhook

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/specs/secrets"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/placeholder"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// Request headers in addition to those of Standard Webhooks.
const (
	headerAttempt = "Drm-Attempt" // the number of the attempt for this event, from 1
	headerTrace   = "Traceparent" // W3C Trace Context
)

// headerFence is cluster.FenceHeader in canonical form, so that http.Header need not convert it.
const headerFence = "Drm-Fence"

// headerDirective is the response header that carries a directive.
const headerDirective = "Webhook-Delivery"

// sender makes the HTTP requests of one webhook. It is safe for concurrent use.
type sender struct {
	spec       *spec
	client     *httpclient.Client
	secrets    *secrets.Set
	env        *kindenv.Env
	timeoutErr error // the error of a request that exceeds the spec's timeout
}

func newSender(env *kindenv.Env, s *spec, cache *tokens.Cache) *sender {
	client := env.HTTP.Open(&s.Target, s.Network, time.Duration(s.ConnectTimeout), cache)
	timeoutErr := fmt.Errorf("no answer within %s (timeout)", time.Duration(s.Timeout))
	return &sender{spec: s, client: client, secrets: cache.Secrets, env: env, timeoutErr: timeoutErr}
}

// writeHook is a httpclient.Message.BeforeWrite, or nil.
type writeHook = func() (onWrite func(), err error)

// attempt makes the n-th request for an event, counted from 1, and classifies the result; n is 0 for a test event. It
// returns within the spec's timeout (see limit.Timeout), and soon after ctx ends. No byte of the event is sent once
// ctx.Err is not nil.
func (s *sender) attempt(ctx context.Context, e events.Event, n int, epoch int64, beforeWrite writeHook) outcome {
	begin := time.Now()
	o := s.send(ctx, e, n, epoch, beforeWrite)
	o.duration = time.Since(begin)
	o.err = truncateError(s.secrets.HideError(o.err))
	return o
}

// maxReasonBytes limits the length of an attempt's error. The error stays in the ledger as long as its event, and the
// receiver controls part of its text.
const maxReasonBytes = 1 << 10

// truncateError shortens the text of err to maxReasonBytes.
func truncateError(err error) error {
	if err == nil || len(err.Error()) <= maxReasonBytes {
		return err
	}
	return errors.New(strings.ToValidUTF8(err.Error()[:maxReasonBytes], "") + "…")
}

// send builds and posts the request of an attempt.
func (s *sender) send(ctx context.Context, e events.Event, n int, epoch int64, beforeWrite writeHook) outcome {
	// This Set collects what the request's placeholders compute from secrets, to hide that in errors and responses. The
	// run's Set remembers only the last 3 values of each, which is too few for concurrent requests.
	signatures := secrets.NewSet(nil)
	m, err := s.spec.buildRequest(e, signatures)
	if err != nil {
		return outcome{effect: unsendable, err: err}
	}
	s.setCommonHeaders(m.Header, e.Extensions["traceparent"], epoch)
	m.Header.Set(headerAttempt, strconv.Itoa(max(n, 1)))
	m.HasSlot, m.BeforeWrite = n > 0, beforeWrite
	if n == 0 {
		m.Header.Set(headerTest, "true")
	}
	ctx, cancel := s.withTimeout(ctx)
	defer cancel()
	response, err := s.client.Post(ctx, m)
	if bad, ok := errors.AsType[eventError](err); ok {
		return outcome{effect: unsendable, err: bad}
	}
	if failed, ok := errors.AsType[*httpclient.Error](err); ok && failed.Sent { // the receiver may have the complete request
		return outcome{effect: inDoubt, err: signatures.HideError(err), hungUp: ctx.Err() == nil}
	} else if err != nil {
		return outcome{effect: notSent, err: signatures.HideError(err)}
	}
	o := s.classifyResponse(response)
	if o.err != nil || n == 0 {
		o.err, o.body = signatures.HideError(o.err), s.excerptBody(response.Body, signatures)
	}
	return o
}

// ask fills in the placeholders of u and own, and sends a request without a body, with the headers h. In the URL, {id}
// is replaced by the id of the event, if there is one.
func (s *sender) ask(ctx context.Context, method string, u placeholder.URL[requestEnv], own placeholder.Headers[requestEnv], event exprEnv, h http.Header) (*httpclient.BufferedResponse, error) {
	_, token, err := s.client.Authorize(ctx)
	if err != nil {
		return nil, &httpclient.Error{URL: httpx.RedactURL(u.Outline), Err: err}
	}
	f := s.spec.newFiller(event, token.Value, s.secrets)
	to, err := f.FillURL(u)
	if err != nil {
		return nil, err
	}
	if event.ID != "" {
		to = strings.ReplaceAll(to, "{id}", event.ID)
	}
	if err := f.FillHeaders(own, h, method, to, nil); err != nil {
		return nil, err
	}
	return s.client.Query(ctx, method, to, h)
}

// withTimeout returns a context that ends after the spec's timeout for one request.
func (s *sender) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	timeout := limit.WithTimeout(ctx, time.Duration(s.spec.Timeout), s.timeoutErr)
	return timeout, timeout.Cancel
}

// setCommonHeaders sets the headers of every request: user agent, fencing token, trace context and origin.
func (s *sender) setCommonHeaders(h http.Header, trace string, epoch int64) {
	s.setDefaultAgent(h, s.spec.Headers)
	h.Set(headerFence, strconv.FormatInt(epoch, 10))
	h.Set(headerTrace, newTraceparent(trace))
	s.setOriginHeader(h)
}

// setDefaultAgent sets drm's User-Agent in h, unless own has a fixed one, which h would override. A User-Agent
// with placeholders is filled in later, and replaces drm's.
func (s *sender) setDefaultAgent(h http.Header, own placeholder.Headers[requestEnv]) {
	if !own.HasFixed("User-Agent") {
		h.Set("User-Agent", s.env.Agent)
	}
}

// classifyResponse converts the receiver's response to an outcome.
func (s *sender) classifyResponse(resp *httpclient.BufferedResponse) outcome {
	o := outcome{status: resp.Status, effect: delivered}
	switch strings.ToLower(strings.TrimSpace(resp.Header.Get(headerDirective))) {
	case "disable":
		o.directive = directiveDisable
	case "abort-message":
		o.directive = directiveAbort
	}
	if resp.Accepted {
		return o
	}
	o.effect = refused
	if specs.HasStatus(s.spec.InDoubtStatus, resp.Status) || resp.Unclear != nil {
		o.effect = inDoubt
	}
	o.retryAfter = httpx.RetryAfter(resp.Header, time.Now(), time.Duration(s.spec.Retry.RetryAfterMax))
	o.err = fmt.Errorf("call %s: the receiver answered %d %s", httpx.RedactURL(s.spec.URL.Outline), resp.Status, http.StatusText(resp.Status))
	switch location := resp.Header.Get("Location"); {
	case resp.Unclear != nil:
		o.err = fmt.Errorf("%w: %w", o.err, resp.Unclear)
	case resp.Status/100 == 2:
		o.err = fmt.Errorf("%w, but success is false", o.err)
	case resp.ToLogin:
		o.err = fmt.Errorf("%w, to its login page; if that lasts, check auth", o.err)
	case resp.Status/100 == 3 && location != "":
		o.err = fmt.Errorf("%w, to %s; put the final address into url, or set success if the receiver has done its work",
			o.err, httpx.RedactURL(location))
	}
	if resp.Status == http.StatusGone && s.spec.Disable.On410 && !s.spec.urlVaries {
		o.directive = directiveDisable
	}
	return o
}

// excerptBody returns the first log_response_bytes of a response as valid UTF-8, without secrets and signatures.
func (s *sender) excerptBody(body []byte, signatures *secrets.Set) string {
	limit, cut := s.spec.LogResponseBytes, ""
	if len(body) > limit {
		body, cut = body[:limit], "…" // so that Hide looks for the start of a secret there
	}
	return strings.ToValidUTF8(strings.TrimSuffix(signatures.Hide(s.secrets.Hide(string(body)+cut)), cut), "\uFFFD")
}

// logIn gets an access token within the spec's timeout. Its error is that of an attempt that was not sent.
func (s *sender) logIn(ctx context.Context) error {
	ctx, cancel := s.withTimeout(ctx)
	defer cancel()
	if _, _, err := s.client.Authorize(ctx); err != nil {
		return truncateError(s.secrets.HideError(&httpclient.Error{URL: s.spec.RedactURL(s.spec.URL.Outline), Err: err}))
	}
	return nil
}

// setOriginHeader sets WebHook-Request-Origin if the spec uses validation and does not set that header itself.
func (s *sender) setOriginHeader(h http.Header) {
	if s.spec.Validate != validateNone && !s.spec.Headers.HasFixed(headerOrigin) {
		h.Set(headerOrigin, s.env.Origin)
	}
}

// newTraceparent returns a W3C Trace Context traceparent for one request. It is a new span in the trace of parent, or
// in a new trace if parent is not valid.
func newTraceparent(parent string) string {
	var id [24]byte
	rand.Read(id[:])
	trace, flags := hex.EncodeToString(id[:16]), "01"
	if strings.Count(parent, "-") == 3 {
		if parts := strings.Split(parent, "-"); parts[0] == "00" && isHex(parts[1], 16) && isHex(parts[3], 1) {
			trace, flags = parts[1], parts[3]
		}
	}
	return "00-" + trace + "-" + hex.EncodeToString(id[16:]) + "-" + flags
}

// isHex reports whether s encodes the given number of bytes in lower-case hexadecimal. Unless that number is 1, they
// must not all be zero.
func isHex(s string, bytes int) bool {
	b, err := hex.DecodeString(s)
	return err == nil && len(b) == bytes && s == strings.ToLower(s) && (bytes == 1 || strings.Trim(s, "0") != "")
}
