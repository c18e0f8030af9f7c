package expr

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"unicode/utf8"

	"github.com/drm-cluster/drm/internal/base/cloudevent"
	"github.com/drm-cluster/drm/internal/base/scan"
)

// ParseJSON parses one JSON value. Numbers become int or float64. A number that fits neither, such as an ID above 2^63,
// stays a json.Number with all its digits.
func ParseJSON(data []byte) (any, error) {
	v, err := scan.ParseExact(data)
	return scan.ToFloats(v), err
}

// Canonical encodes a value from scan.ParseExact so that equal values give equal bytes, however they were written.
// Object members are sorted, and numbers are formatted as float64 unless that would lose digits.
func Canonical(v any) ([]byte, error) { return scan.EncodeJSON(scan.ShortenNumbers(v)) }

// Original pairs a JSON document with its parsed value. When an expression passes an object or list of that value
// through, Original encodes it from the source bytes, without white space. This preserves member order, the digits of
// numbers, and string escapes.
type Original struct {
	Raw   []byte // valid JSON
	Value any    // Raw, parsed

	indexed bool                 // spans is complete
	spans   map[containerID]span // where each object and list inside Value is in Raw; see findSource
}

// containerID identifies a map or slice within a parsed value.
type containerID struct {
	pointer uintptr
	length  int // distinguishes a slice from its prefixes; -1 for a map
}

type span struct{ from, to int }

// Encode encodes v as JSON, using the source bytes for the objects and lists that come from o.Value. o may be nil.
func (o *Original) Encode(v any) ([]byte, error) {
	if o == nil || !isNonEmptyContainer(v) || !isContainer(o.Value) {
		return scan.EncodeJSON(v)
	}
	return o.appendValue(make([]byte, 0, 64), v)
}

// findSource returns the bytes of Raw from which the object or list v was parsed, or nil if v is another value. It
// indexes Raw on first use, and only if there are objects or lists inside Value.
func (o *Original) findSource(v any) []byte {
	if !isNonEmptyContainer(v) {
		return nil
	}
	id := containerIDOf(v)
	if id == containerIDOf(o.Value) {
		return o.Raw
	}
	if !o.indexed && hasNesting(o.Value) {
		o.spans = map[containerID]span{}
		o.indexSpans(scan.AfterSpace(o.Raw, 0), o.Value)
	}
	o.indexed = true
	if s, ok := o.spans[id]; ok {
		return o.Raw[s.from:s.to]
	}
	return nil
}

// Write converts v to message data and returns its content type. A string stays text even if it is valid JSON, so that
// an ID made of digits does not become a number. All other values are encoded as JSON.
func (o *Original) Write(v any) (data []byte, contentType string, err error) {
	text, isText := v.(string)
	switch {
	case !isText:
		data, err = o.Encode(v)
		return data, cloudevent.ContentJSON, err
	case utf8.ValidString(text):
		return []byte(text), cloudevent.ContentText, nil
	}
	return []byte(text), cloudevent.ContentBytes, nil
}

// isContainer reports whether v is an object or a list.
func isContainer(v any) bool {
	switch v.(type) {
	case []any, map[string]any:
		return true
	}
	return false
}

// hasNesting reports whether v is an object or a list that contains another.
func hasNesting(v any) bool {
	members, _ := v.(map[string]any)
	for _, member := range members {
		if isContainer(member) {
			return true
		}
	}
	list, _ := v.([]any)
	return slices.ContainsFunc(list, isContainer)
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
	if source := o.findSource(v); scan.IsCompact(source) {
		return append(b, source...), nil
	} else if source != nil {
		line := bytes.NewBuffer(b)
		err := json.Compact(line, source)
		return line.Bytes(), err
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
		names := slices.AppendSeq(make([]string, 0, 16), maps.Keys(v)) // usually on the stack
		slices.Sort(names)
		for i, name := range names {
			if i > 0 {
				b = append(b, ',')
			}
			if b, err = o.appendValue(append(scan.AppendText(b, name), ':'), v[name]); err != nil {
				return nil, err
			}
		}
		return append(b, '}'), nil
	}
	if b, err = scan.Append(b, v); err != nil {
		return nil, fmt.Errorf("encode JSON: %w", err)
	}
	return b, nil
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
			name := scan.Unquote(o.Raw[i:scan.AfterText(o.Raw, i+1)])
			i = scan.AfterSpace(o.Raw, o.indexSpans(scan.AfterName(o.Raw, i), members[string(name)]))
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
