// Package cloudevent has the syntax of CloudEvents, and of the ids and topics of events.
package cloudevent

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/drm-cluster/drm/internal/base/scan"
)

// CloudEvent is an event in the JSON format of CloudEvents 1.0 (structured mode).
type CloudEvent struct {
	ContentType string // of Data; detected from Data if empty
	Data        []byte // nil if the event has no data

	attributes []attribute
}

type attribute struct {
	name, value string
	isRaw       bool // value is JSON and is written without quotes
}

// typicalAttributes is the initial capacity for attributes, enough for most events.
const typicalAttributes = 12

// Set adds an attribute, such as id or an extension. Attributes are encoded in the order in which they were set. An
// empty value is omitted, as CloudEvents requires.
func (e *CloudEvent) Set(name, value string) { e.add(attribute{name: name, value: value}) }

// SetBare adds an extension whose value is a JSON number or boolean, to be encoded without quotes.
func (e *CloudEvent) SetBare(name, value string) { e.add(attribute{name, value, true}) }

func (e *CloudEvent) add(a attribute) {
	if a.value == "" {
		return
	}
	if e.attributes == nil {
		e.attributes = make([]attribute, 0, typicalAttributes)
	}
	e.attributes = append(e.attributes, a)
}

// MarshalJSON implements json.Marshaler.
func (e CloudEvent) MarshalJSON() ([]byte, error) {
	return e.AppendJSON(make([]byte, 0, 512+len(e.Data)))
}

// AppendJSON appends the event to b as one line of JSON. JSON data that contains line breaks is compacted. Prefer it to
// json.Marshal on hot paths, because encoding/json parses the result of MarshalJSON again.
func (e CloudEvent) AppendJSON(b []byte) ([]byte, error) {
	b = append(b, `{"specversion":"1.0"`...)
	for _, a := range e.attributes {
		if a.isRaw {
			b = append(append(append(append(b, `,"`...), a.name...), `":`...), a.value...)
		} else {
			b = appendMember(b, a.name, a.value)
		}
	}
	return e.AppendData(b)
}

// AppendData completes a JSON object whose attributes the caller has written: it appends the content type, the data and
// the closing brace.
func (e CloudEvent) AppendData(b []byte) ([]byte, error) {
	if e.Data == nil {
		if e.ContentType != "" {
			b = appendMember(b, "datacontenttype", e.ContentType)
		}
		return append(b, '}'), nil
	}
	contentType, member, data, err := JSONData(e.ContentType, e.Data)
	if err != nil {
		return nil, err
	}
	b = appendMember(b, "datacontenttype", contentType)
	b = append(append(append(b, `,"`...), member...), `":`...)
	if bytes.IndexByte(data, '\n') >= 0 || bytes.IndexByte(data, '\r') >= 0 { // bytes.ContainsAny is ten times slower
		flat := bytes.NewBuffer(b)
		if err := json.Compact(flat, data); err != nil {
			return nil, fmt.Errorf("encode JSON: %w", err)
		}
		b = flat.Bytes()
	} else {
		b = append(b, data...)
	}
	return append(b, '}'), nil
}

// appendMember appends a comma and a JSON object member with a string value. name is not escaped.
func appendMember(b []byte, name, value string) []byte {
	return scan.AppendText(append(append(append(b, `,"`...), name...), `":`...), value)
}

// JSONData encodes data for a CloudEvent in JSON, and returns the name of the member that holds it. JSON goes unchanged
// into "data", other text goes into "data" as a string, and anything else goes into "data_base64". If contentType is
// empty, resolved is detected from data.
func JSONData(contentType string, data []byte) (resolved, member string, value json.RawMessage, err error) {
	known := contentType != ""
	contentType = ContentOf(contentType, data)
	if !known && contentType == ContentJSON {
		return contentType, "data", data, nil
	}
	mediaType, _, _ := strings.Cut(strings.ToLower(contentType), ";")
	mediaType = strings.TrimSpace(mediaType)
	isJSON := strings.HasSuffix(mediaType, "json")
	switch {
	case known && !utf8.Valid(data):
	case isJSON && scan.Valid(data):
		return contentType, "data", data, nil
	case isJSON || strings.HasPrefix(mediaType, "text/") || strings.HasSuffix(mediaType, "xml"):
		return contentType, "data", scan.AppendText(nil, string(data)), nil
	}
	value, err = scan.EncodeJSON(data)
	return contentType, "data_base64", value, err
}

// The content types that drm assigns to data that it produces or that has no content type.
const (
	ContentJSON  = "application/json"
	ContentText  = "text/plain; charset=utf-8"
	ContentBytes = "application/octet-stream"
)

// ContentOf returns known if it is not empty, and otherwise the content type detected from data.
func ContentOf(known string, data []byte) string {
	switch {
	case known != "":
		return known
	case !utf8.Valid(data):
		return ContentBytes
	case scan.Valid(data):
		return ContentJSON
	}
	return ContentText
}

// IsJSONType reports whether a content type is JSON. The empty type counts as JSON.
func IsJSONType(contentType string) bool {
	base, _, _ := strings.Cut(contentType, ";")
	base = strings.ToLower(strings.TrimSpace(base))
	return base == "" || base == "application/json" || strings.HasSuffix(base, "+json") || strings.HasSuffix(base, "/json")
}
