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

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/scan"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
)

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
