package resources

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/scan"
)

// CloudEvent is an event as CloudEvents 1.0 writes it in JSON (structured mode).
type CloudEvent struct {
	ContentType string // of Data; empty: what it looks like
	Data        []byte // nil: there is none

	attributes []attribute
}

type attribute struct {
	name, value string
	isRaw       bool // value is JSON as it is
}

// typicalAttributes is how many most events have at the most.
const typicalAttributes = 12

// Set adds an attribute, such as id or an extension; they are written in the order of their setting. An empty value is
// left out, as CloudEvents asks.
func (e *CloudEvent) Set(name, value string) { e.add(attribute{name: name, value: value}) }

// SetBare adds an extension whose value is a number, true or false, as JSON writes it.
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

// Reset makes it another event, without attributes, whose memory is that of the one before.
func (e *CloudEvent) Reset(contentType string, data []byte) {
	e.ContentType, e.Data, e.attributes = contentType, data, e.attributes[:0]
}

// MarshalJSON writes the event.
func (e CloudEvent) MarshalJSON() ([]byte, error) {
	return e.AppendJSON(make([]byte, 0, 512+len(e.Data)))
}

// AppendJSON appends the event to b, on one line: data that is JSON with line breaks loses all white space. It is for
// what encodes each message that comes in: encoding/json reads once more what MarshalJSON returns.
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
	if bytes.IndexByte(data, '\n') >= 0 || bytes.IndexByte(data, '\r') >= 0 { // ContainsAny takes ten times as long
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

func appendMember(b []byte, name, value string) []byte {
	return scan.AppendText(append(append(append(b, `,"`...), name...), `":`...), value)
}

// JSONData returns data as it stands in a JSON object: JSON as it is and other text as a string under "data", all else
// in base64 under "data_base64". A content type that is not known is told from the data.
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
	case isJSON && IsJSON(data):
		return contentType, "data", data, nil
	case isJSON || strings.HasPrefix(mediaType, "text/") || strings.HasSuffix(mediaType, "xml"):
		return contentType, "data", scan.AppendText(nil, string(data)), nil
	}
	value, err = EncodeJSON(data)
	return contentType, "data_base64", value, err
}

// Gap is a time in which something may have been missed that nobody will send again. Kinds that follow a stream tell of
// it as soon as they receive again, as the data of an event of type drm.<kind>.gap, where the spec asks for that
// (emit_gaps).
type Gap struct {
	From   time.Time `json:"from,omitzero"` // until when nothing was missed; zero: not known
	To     time.Time `json:"to"`            // from when on nothing is missed
	Reason string    `json:"reason"`        // for people
}

// Length is how long the gap is, 0 if that is not known.
func (g Gap) Length() time.Duration {
	if g.From.IsZero() {
		return 0
	}
	return max(0, g.To.Sub(g.From))
}

// GapBefore returns the gap with which a run begins, its end still open; nil if nobody is known to have run the
// resource before. An orderly run has recorded until when nothing is missing. If the resource was in trouble when its
// node died, the beginning is unknown: it may have received nothing for long, or have lost a full buffer.
func GapBefore(c cluster.Claim) *Gap {
	gap := &Gap{From: c.LastRun, Reason: "the resource was begun anew"}
	if now := time.Now(); gap.From.After(now) {
		gap.From = now // the other node's clock is ahead: its run has ended by now
	}
	switch c.Change {
	case "", cluster.ChangeNew:
		return nil
	case cluster.ChangeHandOff:
		gap.Reason = "the resource has moved here from another node"
	case cluster.ChangeTakeover:
		gap.Reason = "the node that held the resource is gone, or has stopped it"
		if c.Past != nil && c.Past.State != StateConnected {
			gap.From = time.Time{}
		}
	}
	return gap
}

// The content types of what drm makes itself, and of what nobody has given one.
const (
	ContentJSON  = "application/json"
	ContentText  = "text/plain; charset=utf-8"
	ContentBytes = "application/octet-stream"
)

// ContentOf returns the content type of data: what it looks like, unless that is known.
func ContentOf(known string, data []byte) string {
	switch {
	case known != "":
		return known
	case !utf8.Valid(data):
		return ContentBytes
	case IsJSON(data):
		return ContentJSON
	}
	return ContentText
}
