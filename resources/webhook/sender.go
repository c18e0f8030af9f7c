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
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
)

// Headers of a request beside those of Standard Webhooks.
const (
	headerAttempt = "Drm-Attempt" // which attempt of this event it is, from 1
	headerTrace   = "Traceparent" // W3C Trace Context
)

// headerFence is resources.FenceHeader in the form that http.Header needn't convert.
const headerFence = "Drm-Fence"

// headerDirective is the header by which a receiver may say what is to become of its webhook.
const headerDirective = "Webhook-Delivery"

// verdict is what can be known of an attempt.
type verdict int

const (
	notSent    verdict = iota // the receiver certainly has no complete request
	delivered                 // the answer accepted it
	refused                   // answered otherwise
	inDoubt                   // it may have arrived, and may have been acted upon
	unsendable                // no request can be made of this event until the spec changes; nothing was sent
)

// directive is what a receiver says about its webhook, besides taking an event or not.
type directive int

const (
	directiveNone    directive = iota
	directiveDisable           // send no more until the spec is put again
	directiveAbort             // send this event no more
)

// outcome is what came of one attempt.
type outcome struct {
	verdict    verdict
	status     int           // 0 when there was no answer
	retryAfter time.Duration // what the receiver asked for, 0 for nothing; never above retry.retry_after_max
	directive  directive
	err        error  // why it was not delivered; without secrets and query
	body       string // the beginning of the answer, at most log_response_bytes
	duration   time.Duration
	hungUp     bool // the receiver ended the connection without an answer
}

// sender makes the attempts of one webhook. It may be used concurrently.
type sender struct {
	spec       *spec
	poster     *post.Poster
	agent      string // what it calls itself: drm/VERSION
	origin     string // for whom it asks for leave: a host name
	timeoutErr error  // why an attempt ends that takes too long
}

func newSender(s *spec, clients *post.Clients, agent, origin string) *sender {
	poster := clients.Open(&s.Target, s.Network, time.Duration(s.ConnectTimeout))
	timeoutErr := fmt.Errorf("no answer within %s (timeout)", time.Duration(s.Timeout))
	return &sender{spec: s, poster: poster, agent: agent, origin: origin, timeoutErr: timeoutErr}
}

// attempt makes the n-th request for an event, counted from 1, and classifies the result; n is 0 for a test event. It
// returns within the spec's timeout, and soon after ctx ends. No byte of the event is sent once ctx.Err is not nil.
func (s *sender) attempt(ctx context.Context, e events.Event, n int, epoch int64) outcome {
	begin := time.Now()
	o := s.send(ctx, e, n, epoch)
	o.duration = time.Since(begin)
	o.err = truncateError(o.err)
	return o
}

// maxReasonBytes is how many bytes of an error are kept: it lies on record for as long as its event, and a receiver may
// have a say in it.
const maxReasonBytes = 1 << 10

// truncateError returns an error that is no longer than that.
func truncateError(err error) error {
	if err == nil || len(err.Error()) <= maxReasonBytes {
		return err
	}
	return errors.New(strings.ToValidUTF8(err.Error()[:maxReasonBytes], "") + "…")
}

func (s *sender) send(ctx context.Context, e events.Event, n int, epoch int64) outcome {
	m, err := s.spec.buildRequest(e)
	if err != nil {
		return outcome{verdict: unsendable, err: err}
	}
	s.setCommonHeaders(m.Header, e.Extensions["traceparent"], epoch)
	m.Header.Set(headerAttempt, strconv.Itoa(max(n, 1)))
	m.Placed = n > 0
	if n == 0 {
		m.Header.Set(headerTest, "true")
	}
	ctx, cancel := s.withTimeout(ctx)
	defer cancel()
	response, err := s.poster.Post(ctx, m)
	var failed *post.Error
	switch {
	case errors.As(err, &failed) && failed.Sent:
		return outcome{verdict: inDoubt, err: err, hungUp: ctx.Err() == nil}
	case err != nil:
		return outcome{verdict: notSent, err: err}
	}
	return s.classifyResponse(response)
}

// withTimeout bounds one request.
func (s *sender) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return resources.WithTimeout(ctx, time.Duration(s.spec.Timeout), s.timeoutErr)
}

// setCommonHeaders sets the headers that say who asks, and as part of what.
func (s *sender) setCommonHeaders(h http.Header, trace string, epoch int64) {
	h.Set("User-Agent", s.agent)
	h.Set(headerFence, strconv.FormatInt(epoch, 10))
	h.Set(headerTrace, newTraceparent(trace))
	s.setOriginHeader(h)
}

// classifyResponse says what an answer means.
func (s *sender) classifyResponse(a *post.Answer) outcome {
	o := outcome{status: a.Status, verdict: delivered, body: bodyExcerpt(a.Body, s.spec.LogResponseBytes)}
	switch strings.ToLower(strings.TrimSpace(a.Header.Get(headerDirective))) {
	case "disable":
		o.directive = directiveDisable
	case "abort-message":
		o.directive = directiveAbort
	}
	if a.Accepted {
		return o
	}
	o.verdict = refused
	if isGatewayTimeout(a.Status) || a.Unclear != nil {
		o.verdict = inDoubt
	}
	o.retryAfter = resources.RetryAfter(a.Header, time.Now(), time.Duration(s.spec.Retry.RetryAfterMax))
	o.err = fmt.Errorf("call %s: it answered %d %s", resources.RedactURL(s.spec.URL), a.Status, http.StatusText(a.Status))
	switch location := a.Header.Get("Location"); {
	case a.Unclear != nil:
		o.err = fmt.Errorf("%w: %w", o.err, a.Unclear)
	case a.Status/100 == 2:
		o.err = fmt.Errorf("%w, but success is false", o.err)
	case a.Status/100 == 3 && location != "":
		o.err = fmt.Errorf("%w, to %s; put the final address into url, or set success if the receiver has done its work",
			o.err, resources.RedactURL(location))
	}
	if a.Status == http.StatusGone && s.spec.Disable.On410 && s.spec.urlTemplate == nil {
		o.directive = directiveDisable
	}
	return o
}

// isGatewayTimeout tells whether a gateway says that the receiver was given the event and did not answer in time: 504, or 524
// of a well-known one.
func isGatewayTimeout(status int) bool { return status == http.StatusGatewayTimeout || status == 524 }

// bodyExcerpt returns the beginning of an answer as text.
func bodyExcerpt(b []byte, limit int) string {
	return strings.ToValidUTF8(string(b[:min(len(b), limit)]), "\uFFFD")
}

// newTraceparent returns a traceparent of W3C Trace Context for one request: the next span of the trace that an event is part of,
// or the first of a new one.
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

// isHex tells whether a text is so many bytes in lower-case hexadecimal, not all of them zero (but for a single one).
func isHex(s string, bytes int) bool {
	b, err := hex.DecodeString(s)
	return err == nil && len(b) == bytes && s == strings.ToLower(s) && (bytes == 1 || strings.Trim(s, "0") != "")
}

// metricLabel is what an attempt came to, as metrics name it.
func (o outcome) metricLabel() string {
	switch {
	case o.verdict == inDoubt:
		return resources.AttemptInDoubt
	case o.status == 0:
		return resources.AttemptNotSent
	case o.status == 429:
		return resources.Attempt429
	case o.status/100 == 2:
		return resources.Attempt2xx
	case o.status/100 == 4:
		return resources.Attempt4xx
	case o.status/100 == 5:
		return resources.Attempt5xx
	}
	return resources.Attempt3xx
}
