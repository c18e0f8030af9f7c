package webhook

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/cloudevent"
	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/specs/secrets"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/placeholder"
)

// The formats of a request's body.
const (
	payloadStandard = "standard"           // {"type", "timestamp", "data"}, as Standard Webhooks recommends
	payloadRaw      = "raw"                // the data, unchanged
	payloadForm     = "form"               // the members of the data as application/x-www-form-urlencoded
	payloadEvent    = "cloudevents"        // CloudEvents 1.0, structured mode
	payloadBinary   = "cloudevents-binary" // CloudEvents 1.0, binary mode: the data unchanged, the attributes in headers
)

// buildRequest returns the request for an event. Its placeholders are filled in when it is sent, and hidden then gets
// what they compute from secrets. An error concerns only this event, which can't be sent until the spec changes.
func (s *spec) buildRequest(e events.Event, hidden *secrets.Set) (m httpclient.Message, err error) {
	m = httpclient.Message{ID: e.ID, Header: http.Header{}, Once: s.Delivery == modeOnce}
	values := lazyExprEnv(e)
	if !s.Transform.Empty() {
		if err := s.Make(nil, values(), &e.Data, &e.ContentType); err != nil {
			return m, err
		}
	}
	if s.Method != http.MethodGet {
		m.Body, err = s.encodeBody(&e, m.Header)
	}
	switch {
	case err != nil:
		return m, fmt.Errorf("build payload: %w", err)
	case s.MaxPayload > 0 && len(m.Body) > int(s.MaxPayload):
		return m, fmt.Errorf("build payload: the body has %d bytes; max_payload allows %d", len(m.Body), s.MaxPayload)
	case s.Headers.Has("Content-Type"):
		m.Header.Del("Content-Type")
	}
	if body := m.Body; !s.IsFixed() {
		event := values()
		m.Fill = func(h http.Header, token string) (string, error) {
			return s.fillDelivery(s.newFiller(event, token, hidden), h, body)
		}
	}
	return m, nil
}

// lacksTime reports whether e has no time although the receivers of the spec's payload format expect one.
func (s *spec) lacksTime(e *events.Event) bool {
	return s.Payload == payloadStandard && e.Time.IsZero()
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
		contentType = cloudevent.ContentOf(contentType, e.Data)
	}
	if !httpguts.ValidHeaderFieldValue(contentType) {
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
	whole := cloudevent.CloudEvent{ContentType: e.ContentType, Data: e.Data}
	forEachAttribute(e, func(name, value string) {
		if e.Bare[name] {
			whole.SetBare(name, value)
		} else {
			whole.Set(name, value)
		}
	})
	return scan.EncodeJSON(whole)
}

// encodeStandard encodes e in the Standard Webhooks format. It builds the JSON by hand, so that the data, which may be
// large, is scanned only once.
func encodeStandard(e *events.Event) ([]byte, error) {
	_, member, data, err := cloudevent.JSONData(e.ContentType, e.Data)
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
		case !httpguts.ValidHeaderFieldName(name):
			err = fmt.Errorf("the event's extension %q is not a valid header name", name)
		case value != "":
			h.Set("Ce-"+name, placeholder.PercentEncode(value, ` "%`))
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

// appendTime appends t to b as a JSON string in RFC 3339 format.
func appendTime(b []byte, t time.Time) []byte {
	return append(t.AppendFormat(append(b, '"'), time.RFC3339Nano), '"')
}
