package eventlog

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/cloudevent"
	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/base/text"
)

// MaxBytes is the largest size of an event as stored in etcd, which accepts requests of 1.5 MiB.
const MaxBytes = 1400 << 10

// encodeEvent returns the stored value of an event: the CloudEvents JSON format, plus drm's metadata. JSON data is
// preserved byte for byte.
func encodeEvent(e events.Event) ([]byte, error) {
	if len(e.Data) > MaxBytes { // checked first: the encoding could be several times as large
		return nil, tooLargeError(len(e.Data))
	}
	if err := scan.CheckDepth(e.Data); err != nil && cloudevent.IsJSONType(e.ContentType) && json.Valid(e.Data) {
		return nil, fmt.Errorf("%w: its data %w", events.ErrInvalid, err)
	}
	b := append(make([]byte, 0, len(e.Data)+256), `{"specversion":"1.0"`...) // usually enough for the attributes
	for _, a := range []struct{ name, value string }{
		{"id", e.OwnID},
		{"type", e.Type},
		{"source", e.Source},
		{"subject", e.Subject},
		{"dataschema", e.Schema},
		{"datacontenttype", e.ContentType},
	} {
		b = appendMember(b, a.name, a.value)
	}
	for _, name := range slices.Sorted(maps.Keys(e.Extensions)) {
		if !isExtensionName(name) {
			return nil, fmt.Errorf("%w: %q is not a valid extension name; use lower-case letters and digits", events.ErrInvalid, name)
		}
		if text := e.Extensions[name]; e.Bare[name] && json.Valid([]byte(text)) {
			b = append(append(append(append(b, `,"`...), name...), `":`...), text...)
		} else {
			b = appendMember(b, name, text)
		}
	}
	b = appendData(b, e)
	if !e.Time.IsZero() {
		if y := e.Time.Year(); y < 0 || y > 9999 {
			return nil, fmt.Errorf("%w: the year %d is outside 0 to 9999", events.ErrInvalid, y)
		}
		b = appendMember(b, "time", e.Time.UTC().Format(time.RFC3339Nano))
	}
	if !e.Published.IsZero() {
		b = e.Published.UTC().AppendFormat(append(b, `,"`+memberDRM+`":{"published":"`...), time.RFC3339Nano)
		b = append(b, `"}`...)
	}
	b = append(b, '}')
	if !utf8.Valid(b) {
		return nil, fmt.Errorf("%w: an attribute is not valid UTF-8", events.ErrInvalid)
	}
	if len(b) > MaxBytes {
		return nil, tooLargeError(len(b))
	}
	return b, nil
}

func tooLargeError(size int) error {
	return fmt.Errorf("%w: its stored size is at least %d bytes, and the limit is %d; publish a reference to the data instead",
		events.ErrTooLarge, size, MaxBytes)
}

// appendMember appends a JSON string member, unless value is empty.
func appendMember(b []byte, name, value string) []byte {
	if value == "" {
		return b
	}
	return scan.AppendText(append(append(append(b, `,"`...), name...), `":`...), value)
}

// appendData appends the data of e: JSON unchanged, other text as a string, anything else in base64.
func appendData(b []byte, e events.Event) []byte {
	switch {
	case e.Data == nil, len(e.Data) == 0 && cloudevent.IsJSONType(e.ContentType):
		return b
	case cloudevent.IsJSONType(e.ContentType) && scan.Valid(e.Data):
		return append(append(b, `,"data":`...), e.Data...)
	case !cloudevent.IsJSONType(e.ContentType) && utf8.Valid(e.Data):
		text, _ := json.Marshal(string(e.Data)) // a string always encodes
		return append(append(b, `,"data":`...), text...)
	}
	return appendMember(b, "data_base64", base64.StdEncoding.EncodeToString(e.Data))
}

// isExtensionName reports whether name is valid for a CloudEvents extension.
func isExtensionName(name string) bool {
	return name != "" && name != memberData && !slices.Contains(coreAttributes, name) &&
		strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789") == ""
}

// The content types that are inferred if the publisher gives none.
const (
	typeJSON  = "application/json"
	typeBytes = "application/octet-stream"
)

// decodeEvent fills e from the value of its key. A CloudEvents envelope is unpacked. Any other value, whether JSON,
// text or bytes, becomes the data. Every value is therefore a valid event, and no part of it is lost.
func decodeEvent(e *events.Event, value []byte) {
	value = text.OrBytes(value)
	members, err := scan.DecodeMembers(value)
	if err == nil && isEnvelope(members) {
		decodeEnvelope(e, members)
	} else {
		e.Data, e.ContentType = value, typeJSON
		if _, ok := errors.AsType[*json.SyntaxError](err); ok {
			e.ContentType = typeBytes
		}
	}
	if e.Type == "" {
		e.Type = e.Topic
	}
	if e.Source == "" {
		e.Source = defaultSource(e.Topic)
	}
}

// defaultSource returns the source of an event whose publisher gave none.
func defaultSource(topic string) string { return "drm/topics/" + topic }

// envelopeMembers are the members that an envelope without specversion may have: the data, the core attributes and the
// trace context.
var envelopeMembers = append([]string{memberData, memberBase64, "traceparent", "tracestate"}, coreAttributes...)

// isEnvelope reports whether a JSON object is an event in the CloudEvents format rather than the publisher's own data.
// An object with a specversion is an envelope. Without one, it must have data, only attributes besides, and a type if
// it has an id. Anything else may be a record that happens to have a member called data.
func isEnvelope(members map[string]json.RawMessage) bool {
	if version := members["specversion"]; version != nil && version[0] == '"' {
		return true
	}
	if (members[memberData] == nil) == (members[memberBase64] == nil) || members["id"] != nil && members["type"] == nil {
		return false
	}
	for name, raw := range members {
		if !slices.Contains(envelopeMembers, name) || name != memberData && raw[0] != '"' && raw[0] != 'n' {
			return false
		}
	}
	return true
}

// memberDRM is the member in which drm stores its own metadata. It is not a valid extension name.
const memberDRM = "_drm"

// admittedEnd ends the value of an event that backpressure has admitted. It has a fixed place, after the time in
// memberDRM, so that the index needn't parse each event.
const admittedEnd = `Z","admitted":true}}`

// markAdmitted adds admittedEnd to a result of encodeEvent that has memberDRM.
func markAdmitted(value []byte) []byte {
	return append(bytes.TrimSuffix(value, []byte(`Z"}}`)), admittedEnd...)
}

func isMarkedAdmitted(value []byte) bool { return bytes.HasSuffix(value, []byte(admittedEnd)) }

// decodeEnvelope fills e from the members of an envelope. It ignores invalid members, and describes them in e.Aside.
func decodeEnvelope(e *events.Event, members map[string]json.RawMessage) {
	if raw := members[memberDRM]; raw != nil {
		own, _ := scan.Members(raw)
		_ = e.Published.UnmarshalJSON(own["published"])
		delete(members, memberDRM)
	}
	id := e.ID // the ID comes from the key, not from the envelope
	if err := setMembers(e, members); err != nil {
		e.Aside = err.Error()
	}
	e.ID = id
	if e.Data != nil && e.ContentType == "" {
		e.ContentType = typeJSON
	}
}
