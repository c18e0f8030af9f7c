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
	"github.com/drm-cluster/drm/internal/scan"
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

// probeResult is what a receiver says of an event.
type probeResult int

const (
	probeUnknown probeResult = iota // it gave no answer, or none of those that the spec explains
	probeSeen
	probeUnseen
)

// probe asks the receiver whether it has seen an event. With unknown comes why.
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

// Whether to ask a receiver for leave.
const (
	validateNone    = "none"
	validateOptions = "options" // as the CloudEvents specification for webhooks has it, section 4
)

// Headers of the question and its answer.
const (
	headerOrigin        = "Webhook-Request-Origin"
	headerAllowedOrigin = "Webhook-Allowed-Origin"
	headerAllowedRate   = "Webhook-Allowed-Rate" // requests a minute, or *
)

// setOriginHeader says for whom an event is sent to a receiver that was asked for leave. The headers of the spec may have
// another name for that.
func (s *sender) setOriginHeader(h http.Header) {
	if s.spec.Validate != validateNone && !s.spec.Target.Headers.Has(headerOrigin) {
		h.Set(headerOrigin, s.origin)
	}
}

// validate asks the receiver for leave to send it events. It returns how long to leave between two at the least: 0 if
// the receiver doesn't say.
func (s *sender) validate(ctx context.Context, epoch int64) (time.Duration, error) {
	ctx, cancel := s.withTimeout(ctx)
	defer cancel()
	h := http.Header{}
	s.setCommonHeaders(h, "", epoch)
	own, err := s.spec.Target.Headers.Read()
	if err != nil {
		return 0, fmt.Errorf("ask for leave to send: %w", err)
	}
	origin := cmp.Or(own.Get(headerOrigin), s.origin)
	response, err := s.poster.Ask(ctx, http.MethodOptions, s.spec.URL, h)
	if err != nil {
		return 0, fmt.Errorf("ask for leave to send: %w", err)
	}
	allowed := response.Header.Get(headerAllowedOrigin)
	switch {
	case response.Status/100 != 2:
		return 0, fmt.Errorf("ask for leave to send: OPTIONS was answered with %d %s; a receiver that knows nothing of it needs validate to be \"none\"",
			response.Status, http.StatusText(response.Status))
	case allowed != "*" && !strings.EqualFold(allowed, origin):
		return 0, fmt.Errorf("ask for leave to send: the receiver does not allow it to %s (header %s)", origin, headerAllowedOrigin)
	}
	rate, err := strconv.Atoi(response.Header.Get(headerAllowedRate))
	if err != nil || rate < 1 {
		return 0, nil
	}
	return time.Minute / time.Duration(rate), nil
}

// The forms of a request's body.
const (
	payloadStandard = "standard"           // {"type", "timestamp", "data"}, as Standard Webhooks recommends
	payloadRaw      = "raw"                // the data as it is
	payloadForm     = "form"               // the members of the data as application/x-www-form-urlencoded
	payloadEvent    = "cloudevents"        // CloudEvents 1.0, structured mode
	payloadBinary   = "cloudevents-binary" // CloudEvents 1.0, binary mode: the data as it is, all else in headers
)

// buildRequest returns the request for an event, which is the same in every attempt. An error concerns this event only: it
// can't be sent until the spec changes.
func (s *spec) buildRequest(e events.Event) (m post.Message, err error) {
	m = post.Message{ID: e.ID, Header: http.Header{}, Once: s.Delivery == modeOnce}
	values := lazyExprEnv(e)
	if s.urlTemplate != nil {
		m.URL, err = s.urlTemplate.FillURL(values())
		if err != nil {
			return m, fmt.Errorf("compose url: %w", err)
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
		return m, fmt.Errorf("compose payload: %w", err)
	case len(m.Body) > int(s.MaxPayload):
		return m, fmt.Errorf("compose payload: it has %d bytes; max_payload allows %d", len(m.Body), s.MaxPayload)
	case s.Target.Headers.Has("Content-Type"):
		m.Header.Del("Content-Type")
	}
	return m, s.fillHeaders(m.Header, values)
}

// encodeBody makes the body, and sets the headers that belong to it.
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
		return nil, fmt.Errorf("its content type %q is none", contentType)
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

// encodeStructured writes the event as a whole in JSON. Extensions have the types that they came in.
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

// encodeStandard is put together by hand: the data, which may be large, is gone through once.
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
	if scan.Dense(data) {
		body.Write(data)
	} else if err := json.Compact(body, data); err != nil {
		return nil, fmt.Errorf("encode JSON: %w", err)
	}
	return append(body.Bytes(), '}'), nil
}

// setBinaryHeaders sets a header for each attribute, its value percent-encoded as CloudEvents' HTTP binding has it.
func setBinaryHeaders(e *events.Event, h http.Header) error {
	var err error
	set := func(name, value string) {
		switch {
		case !resources.IsToken(name):
			err = fmt.Errorf("its extension %q can't be the name of a header", name)
		case value != "":
			h.Set("Ce-"+name, resources.PercentEncode(value, ` "%`))
		}
	}
	set("specversion", "1.0")
	forEachAttribute(e, set)
	return err
}

// forEachAttribute gives the attributes of CloudEvents that an event has, and its extensions in the order of their names.
func forEachAttribute(e *events.Event, set func(name, value string)) {
	set("id", cmp.Or(e.OwnID, e.ID)) // beside its source it is the event's own, whatever a receiver needs as webhook-id
	set("source", cmp.Or(e.Source, "drm/topics/"+e.Topic))
	set("type", cmp.Or(e.Type, e.Topic))
	set("subject", e.Subject)
	set("dataschema", e.Schema)
	set("time", formatTimestamp(e.Time))
	for _, name := range slices.Sorted(maps.Keys(e.Extensions)) {
		set(name, e.Extensions[name])
	}
}

func formatTimestamp(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339Nano)
}
