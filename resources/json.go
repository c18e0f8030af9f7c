package resources

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"unicode/utf8"

	"github.com/drm-cluster/drm/internal/base/scan"
)

// ParseJSON parses one JSON value. Numbers become int or float64. A number that fits neither, such as an ID above 2^63,
// stays a json.Number with all its digits.
func ParseJSON(data []byte) (any, error) {
	v, err := ParseExact(data)
	return scan.ToFloats(v), err
}

// ParseExact parses one JSON value for use in expressions. Integers that fit become int. Every other number stays a
// json.Number, which keeps its digits when an expression passes it through, and acts as a float64 in arithmetic and
// comparisons.
func ParseExact(data []byte) (any, error) { return scan.ParseExact(data) }

// ParseData returns the value that expressions see as data: the result of ParseExact, or a string if data is not JSON.
func ParseData(data []byte) any {
	v, err := ParseExact(data)
	if err != nil {
		return string(data)
	}
	return v
}

// Canonical encodes a value from ParseExact so that equal values give equal bytes, however they were written. Object
// members are sorted, and numbers are formatted as float64 unless that would lose digits.
func Canonical(v any) ([]byte, error) { return EncodeJSON(scan.ShortenNumbers(v)) }

// Original pairs a JSON document with its parsed value. When an expression passes an object or list of that value
// through, Original encodes it from the source bytes, without white space. This preserves member order, the digits of
// numbers, and string escapes.
type Original struct {
	Raw   []byte // valid JSON
	Value any    // Raw, parsed

	spans map[containerID]span // where each object and list of Value is in Raw; built on first use
}

// containerID identifies a map or slice within a parsed value.
type containerID struct {
	pointer uintptr
	length  int // distinguishes a slice from its prefixes; -1 for a map
}

type span struct{ from, to int }

// Encode encodes v as JSON, using the source bytes for the objects and lists that come from o.Value. o may be nil.
func (o *Original) Encode(v any) ([]byte, error) {
	if o == nil || !isNonEmptyContainer(v) || !isNonEmptyContainer(o.Value) {
		return EncodeJSON(v)
	}
	if o.spans == nil {
		o.spans = map[containerID]span{}
		o.indexSpans(scan.AfterSpace(o.Raw, 0), o.Value)
	}
	return o.appendValue(nil, v)
}

// Write converts v to message data and returns its content type. A string stays text even if it is valid JSON, so that
// an ID made of digits does not become a number. All other values are encoded as JSON.
func (o *Original) Write(v any) (data []byte, contentType string, err error) {
	text, isText := v.(string)
	switch {
	case !isText:
		data, err = o.Encode(v)
		return data, ContentJSON, err
	case utf8.ValidString(text):
		return []byte(text), ContentText, nil
	}
	return []byte(text), ContentBytes, nil
}

// isNonEmptyContainer reports whether v is a non-empty object or list.
func isNonEmptyContainer(v any) bool {
	switch v := v.(type) {
	case []any:
		return len(v) > 0
	case map[string]any:
		return len(v) > 0
	}
	return false
}

// appendValue appends the JSON encoding of v to b, copying from Raw where v has a recorded span.
func (o *Original) appendValue(b []byte, v any) ([]byte, error) {
	if isNonEmptyContainer(v) {
		if s, ok := o.spans[containerIDOf(v)]; ok {
			one := bytes.NewBuffer(b) // compacted to one line
			err := json.Compact(one, o.Raw[s.from:s.to])
			return one.Bytes(), err
		}
	}
	var err error
	switch v := v.(type) {
	case []any:
		b = append(b, '[')
		for i := range v {
			if i > 0 {
				b = append(b, ',')
			}
			if b, err = o.appendValue(b, v[i]); err != nil {
				return nil, err
			}
		}
		return append(b, ']'), nil
	case map[string]any:
		b = append(b, '{')
		for i, name := range slices.Sorted(maps.Keys(v)) {
			if i > 0 {
				b = append(b, ',')
			}
			if b, err = o.appendValue(b, name); err != nil {
				return nil, err
			}
			if b, err = o.appendValue(append(b, ':'), v[name]); err != nil {
				return nil, err
			}
		}
		return append(b, '}'), nil
	}
	encoded, err := EncodeJSON(v)
	return append(b, encoded...), err
}

func containerIDOf(v any) containerID {
	r := reflect.ValueOf(v)
	if r.Kind() == reflect.Slice {
		return containerID{r.Pointer(), r.Len()}
	}
	return containerID{r.Pointer(), -1}
}

// indexSpans records the spans of v, whose JSON starts at Raw[i], and of all objects and lists in v. It returns the
// offset of the end of v.
func (o *Original) indexSpans(i int, v any) int {
	from := i
	switch o.Raw[i] {
	case '"':
		return scan.AfterText(o.Raw, i+1)
	case '{':
		members, _ := v.(map[string]any)
		for i = scan.AfterSpace(o.Raw, i+1); o.Raw[i] != '}'; {
			end := scan.AfterText(o.Raw, i+1)
			var name string
			_ = json.Unmarshal(o.Raw[i:end], &name) // Raw is valid JSON
			i = scan.AfterSpace(o.Raw, o.indexSpans(scan.AfterName(o.Raw, i), members[name]))
			i = o.skipComma(i)
		}
	case '[':
		list, _ := v.([]any)
		i = scan.AfterSpace(o.Raw, i+1)
		for at := 0; o.Raw[i] != ']'; at++ {
			var element any
			if at < len(list) {
				element = list[at]
			}
			i = o.skipComma(scan.AfterSpace(o.Raw, o.indexSpans(i, element)))
		}
	default:
		for ; i < len(o.Raw) && !endsScalar(o.Raw[i]); i++ {
		}
		return i
	}
	if isNonEmptyContainer(v) {
		o.spans[containerIDOf(v)] = span{from, i + 1}
	}
	return i + 1
}

// skipComma returns the offset after a comma at Raw[i] and any white space, or i if there is no comma.
func (o *Original) skipComma(i int) int {
	if o.Raw[i] == ',' {
		return scan.AfterSpace(o.Raw, i+1)
	}
	return i
}

// endsScalar reports whether c terminates a JSON number, boolean or null.
func endsScalar(c byte) bool {
	switch c {
	case ',', '}', ']', ' ', '\n', '\t', '\r':
		return true
	}
	return false
}

// EncodeJSON encodes v as one line of JSON, without escaping HTML characters.
func EncodeJSON(v any) ([]byte, error) {
	b, err := scan.Append(nil, v)
	if err != nil {
		return nil, fmt.Errorf("encode JSON: %w", err)
	}
	return b, nil
}

// IsJSON is a faster equivalent of json.Valid.
func IsJSON(b []byte) bool { return scan.Valid(b) }
