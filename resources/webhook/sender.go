package webhook

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
)

// Request headers in addition to those of Standard Webhooks.
const (
	headerAttempt = "Drm-Attempt" // the number of the attempt for this event, from 1
	headerTrace   = "Traceparent" // W3C Trace Context
)

// headerFence is resources.FenceHeader in canonical form, so that http.Header need not convert it.
const headerFence = "Drm-Fence"

// headerDirective is the response header that carries a directive.
const headerDirective = "Webhook-Delivery"

// verdict is what the sender knows about the effect of an attempt.
type verdict int

const (
	notSent    verdict = iota // the receiver certainly has no complete request
	delivered                 // the response accepted the event
	refused                   // the response did not accept the event
	inDoubt                   // the receiver may have received and processed the event
	unsendable                // no request can be built for this event until the spec changes
)

// directive is an instruction from the receiver, in addition to accepting or refusing an event.
type directive int

const (
	directiveNone    directive = iota
	directiveDisable           // send nothing until the spec is put again
	directiveAbort             // don't retry this event
)

// outcome is the result of one attempt.
type outcome struct {
	verdict    verdict
	status     int           // 0 if there was no response
	retryAfter time.Duration // from Retry-After, or 0; at most retry.retry_after_max
	directive  directive
	err        error  // why the event was not delivered; contains no secrets and no query
	body       string // the start of the response, at most log_response_bytes
	duration   time.Duration
	hungUp     bool // the receiver closed the connection without a response
}

// sender makes the HTTP requests of one webhook. It is safe for concurrent use.
type sender struct {
	spec       *spec
	poster     *post.Poster
	agent      string // the User-Agent: drm/VERSION
	origin     string // the host name sent as WebHook-Request-Origin
	timeoutErr error  // the error of a request that exceeds the spec's timeout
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

// send builds and posts the request of an attempt. A transport error is in doubt only if the receiver may have the
// complete request.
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

// withTimeout returns a context that ends after the spec's timeout for one request.
func (s *sender) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return resources.WithTimeout(ctx, time.Duration(s.spec.Timeout), s.timeoutErr)
}

// setCommonHeaders sets the headers of every request: user agent, fencing token, trace context and origin.
func (s *sender) setCommonHeaders(h http.Header, trace string, epoch int64) {
	h.Set("User-Agent", s.agent)
	h.Set(headerFence, strconv.FormatInt(epoch, 10))
	h.Set(headerTrace, newTraceparent(trace))
	s.setOriginHeader(h)
}

// classifyResponse converts the receiver's response to an outcome.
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
	o.err = fmt.Errorf("call %s: the receiver answered %d %s", resources.RedactURL(s.spec.URL), a.Status, http.StatusText(a.Status))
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

// isGatewayTimeout reports whether status means that a gateway forwarded the event and got no response in time: 504, or
// the widely used 524.
func isGatewayTimeout(status int) bool { return status == http.StatusGatewayTimeout || status == 524 }

// bodyExcerpt returns the first limit bytes of b as valid UTF-8.
func bodyExcerpt(b []byte, limit int) string {
	return strings.ToValidUTF8(string(b[:min(len(b), limit)]), "\uFFFD")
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

// metricLabel returns the result label of the attempt in metrics.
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

// probeResult is the receiver's answer to whether it has an event.
type probeResult int

const (
	probeUnknown probeResult = iota // no response, or a status in neither probe.seen nor probe.unseen
	probeSeen
	probeUnseen
)

// probe requests probe.url to find out whether the receiver has e. It returns an error exactly if the result is
// probeUnknown.
func (s *sender) probe(ctx context.Context, e events.Event, epoch int64) (probeResult, error) {
	ctx, cancel := s.withTimeout(ctx)
	defer cancel()
	h := http.Header{}
	s.setCommonHeaders(h, e.Extensions["traceparent"], epoch)
	if err := s.spec.fillHeaders(h, lazyExprEnv(e)); err != nil {
		return probeUnknown, fmt.Errorf("probe %s: %w", e.ID, err)
	}
	url := strings.ReplaceAll(s.spec.Probe.URL, "{id}", e.ID)
	response, err := s.poster.Ask(ctx, http.MethodGet, url, h)
	switch {
	case err != nil:
		return probeUnknown, fmt.Errorf("probe %s: %w", e.ID, err)
	case slices.Contains(s.spec.Probe.Seen, response.Status):
		return probeSeen, nil
	case slices.Contains(s.spec.Probe.Unseen, response.Status):
		return probeUnseen, nil
	}
	return probeUnknown, fmt.Errorf("probe %s: %s answered %d %s, which is neither in probe.seen nor in probe.unseen",
		e.ID, resources.RedactURL(url), response.Status, http.StatusText(response.Status))
}

// The values of the spec's validate field.
const (
	validateNone    = "none"
	validateOptions = "options" // the handshake in section 4 of the CloudEvents webhook specification
)

// The headers of the validation handshake.
const (
	headerOrigin        = "Webhook-Request-Origin"
	headerAllowedOrigin = "Webhook-Allowed-Origin"
	headerAllowedRate   = "Webhook-Allowed-Rate" // requests per minute, or *
)

// setOriginHeader sets WebHook-Request-Origin if the spec uses validation and does not set that header itself.
func (s *sender) setOriginHeader(h http.Header) {
	if s.spec.Validate != validateNone && !s.spec.Target.Headers.Has(headerOrigin) {
		h.Set(headerOrigin, s.origin)
	}
}

// validate performs the validation handshake with an OPTIONS request. It returns the minimum interval between requests
// that the receiver allows, or 0 if it sets none.
func (s *sender) validate(ctx context.Context, epoch int64) (time.Duration, error) {
	ctx, cancel := s.withTimeout(ctx)
	defer cancel()
	h := http.Header{}
	s.setCommonHeaders(h, "", epoch)
	own, err := s.spec.Target.Headers.Read()
	if err != nil {
		return 0, fmt.Errorf("validate receiver: %w", err)
	}
	origin := cmp.Or(own.Get(headerOrigin), s.origin)
	response, err := s.poster.Ask(ctx, http.MethodOptions, s.spec.URL, h)
	if err != nil {
		return 0, fmt.Errorf("validate receiver: %w", err)
	}
	allowed := response.Header.Get(headerAllowedOrigin)
	switch {
	case response.Status/100 != 2:
		return 0, fmt.Errorf("validate receiver: OPTIONS returned %d %s; a receiver without the validation handshake needs validate to be \"none\"",
			response.Status, http.StatusText(response.Status))
	case allowed != "*" && !strings.EqualFold(allowed, origin):
		return 0, fmt.Errorf("validate receiver: the receiver does not allow the origin %s (header %s)", origin, headerAllowedOrigin)
	}
	rate, err := strconv.Atoi(response.Header.Get(headerAllowedRate))
	if err != nil || rate < 1 {
		return 0, nil
	}
	return time.Minute / time.Duration(rate), nil
}

// The formats of a request's body.
const (
	payloadStandard = "standard"           // {"type", "timestamp", "data"}, as Standard Webhooks recommends
	payloadRaw      = "raw"                // the data, unchanged
	payloadForm     = "form"               // the members of the data as application/x-www-form-urlencoded
	payloadEvent    = "cloudevents"        // CloudEvents 1.0, structured mode
	payloadBinary   = "cloudevents-binary" // CloudEvents 1.0, binary mode: the data unchanged, the attributes in headers
)

// buildRequest returns the request for an event, which is the same in every attempt. An error concerns only this event,
// which can't be sent until the spec changes.
func (s *spec) buildRequest(e events.Event) (m post.Message, err error) {
	m = post.Message{ID: e.ID, Header: http.Header{}, Once: s.Delivery == modeOnce}
	values := lazyExprEnv(e)
	if s.urlTemplate != nil {
		m.URL, err = s.urlTemplate.FillURL(values())
		if err != nil {
			return m, fmt.Errorf("build url: %w", err)
		}
	}
	if !s.Transform.Empty() {
		if err := s.Make(values(), &e.Data, &e.ContentType); err != nil {
			return m, err
		}
	}
	if s.Method != http.MethodGet {
		m.Body, err = s.encodeBody(&e, m.Header)
	}
	switch {
	case err != nil:
		return m, fmt.Errorf("build payload: %w", err)
	case len(m.Body) > int(s.MaxPayload):
		return m, fmt.Errorf("build payload: the body has %d bytes; max_payload allows %d", len(m.Body), s.MaxPayload)
	case s.Target.Headers.Has("Content-Type"):
		m.Header.Del("Content-Type")
	}
	return m, s.fillHeaders(m.Header, values)
}

// encodeBody encodes e in the spec's payload format, and sets the headers of that format in h.
func (s *spec) encodeBody(e *events.Event, h http.Header) ([]byte, error) {
	switch s.Payload {
	case payloadEvent:
		h.Set("Content-Type", "application/cloudevents+json; charset=utf-8")
		return encodeStructured(e)
	case payloadStandard:
		h.Set("Content-Type", "application/json")
		return encodeStandard(e)
	case payloadForm:
		h.Set("Content-Type", "application/x-www-form-urlencoded")
		return encodeForm(e.Data)
	}
	contentType := e.ContentType
	if e.Data != nil {
		contentType = resources.ContentOf(contentType, e.Data)
	}
	if !resources.IsHeaderValue(contentType) {
		return nil, fmt.Errorf("the event's content type %q is not a valid header value", contentType)
	}
	if contentType != "" {
		h.Set("Content-Type", contentType)
	}
	if s.Payload == payloadBinary {
		return e.Data, setBinaryHeaders(e, h)
	}
	return e.Data, nil
}

// encodeForm encodes a JSON object as a form. A list repeats its field, null leaves the field out, and other values
// that are not strings stay JSON.
func encodeForm(data []byte) ([]byte, error) {
	var members map[string]json.RawMessage
	if json.Unmarshal(data, &members) != nil || members == nil {
		return nil, errors.New("a form needs a JSON object as data; make one with transform, such as {text: data}")
	}
	form := url.Values{}
	for name, member := range members {
		var values []json.RawMessage
		if json.Unmarshal(member, &values) != nil {
			values = []json.RawMessage{member}
		}
		for _, value := range values {
			var text string
			if json.Unmarshal(value, &text) != nil {
				text = string(value)
			}
			form.Add(name, text)
		}
	}
	return []byte(form.Encode()), nil
}

// encodeStructured encodes e in the structured mode of CloudEvents. Extensions keep their JSON types.
func encodeStructured(e *events.Event) ([]byte, error) {
	whole := resources.CloudEvent{ContentType: e.ContentType, Data: e.Data}
	forEachAttribute(e, func(name, value string) {
		if e.Bare[name] {
			whole.SetBare(name, value)
		} else {
			whole.Set(name, value)
		}
	})
	return resources.EncodeJSON(whole)
}

// encodeStandard encodes e in the Standard Webhooks format. It builds the JSON by hand, so that the data, which may be
// large, is scanned only once.
func encodeStandard(e *events.Event) ([]byte, error) {
	_, member, data, err := resources.JSONData(e.ContentType, e.Data)
	if err != nil {
		return nil, err
	}
	b := make([]byte, 0, len(e.Type)+len(data)+100)
	b = scan.AppendText(append(b, `{"type":`...), e.Type)
	if !e.Time.IsZero() {
		b = appendTime(append(b, `,"timestamp":`...), e.Time.UTC())
	}
	if resource, ok := strings.CutPrefix(e.Source, "drm/"); ok && e.Extensions["drmepoch"] != "" { // published by a feed's sink
		b = scan.AppendText(append(b, `,"resource":`...), resource)
	}
	if e.Data == nil {
		return append(b, '}'), nil
	}
	body := bytes.NewBuffer(append(scan.AppendText(append(b, ','), member), ':'))
	if scan.IsCompact(data) {
		body.Write(data)
	} else if err := json.Compact(body, data); err != nil {
		return nil, fmt.Errorf("encode JSON: %w", err)
	}
	return append(body.Bytes(), '}'), nil
}

// setBinaryHeaders sets a ce- header for each attribute of e, percent-encoded as the CloudEvents HTTP binding requires.
func setBinaryHeaders(e *events.Event, h http.Header) error {
	var err error
	set := func(name, value string) {
		switch {
		case !resources.IsToken(name):
			err = fmt.Errorf("the event's extension %q is not a valid header name", name)
		case value != "":
			h.Set("Ce-"+name, resources.PercentEncode(value, ` "%`))
		}
	}
	set("specversion", "1.0")
	forEachAttribute(e, set)
	return err
}

// forEachAttribute calls set with each CloudEvents attribute of e, and then with each extension in order of name.
func forEachAttribute(e *events.Event, set func(name, value string)) {
	// CloudEvents identifies an event by source and the publisher's id; webhook-id may differ
	set("id", cmp.Or(e.OwnID, e.ID))
	set("source", cmp.Or(e.Source, "drm/topics/"+e.Topic))
	set("type", cmp.Or(e.Type, e.Topic))
	set("subject", e.Subject)
	set("dataschema", e.Schema)
	set("time", formatTimestamp(e.Time))
	for _, name := range slices.Sorted(maps.Keys(e.Extensions)) {
		set(name, e.Extensions[name])
	}
}

// formatTimestamp formats t as RFC 3339 in UTC. It returns "" for the zero time.
func formatTimestamp(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339Nano)
}
