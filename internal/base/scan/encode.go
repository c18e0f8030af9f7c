package scan

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
)

// NewEncoder returns a JSON encoder that writes <, > and & as they are, so that URLs and expressions stay readable.
func NewEncoder(w io.Writer) *json.Encoder {
	encoder := json.NewEncoder(w)
	encoder.SetEscapeHTML(false)
	return encoder
}

// Append appends v to b as one line of JSON, without escaping HTML characters and without a final newline. After an
// error it returns b unchanged.
func Append(b []byte, v any) ([]byte, error) {
	if extended, ok := appendParsed(b, v, 0); ok {
		return extended, nil
	}
	buffer := bytes.NewBuffer(b)
	if err := NewEncoder(buffer).Encode(v); err != nil {
		return b, err
	}
	return bytes.TrimSuffix(buffer.Bytes(), []byte("\n")), nil
}

// appendParsed is Append without reflection, for v inside depth objects and lists. ok is false unless v has only the
// types of parsed JSON, and is valid.
func appendParsed(b []byte, v any, depth int) (extended []byte, ok bool) {
	ok = depth <= MaxDepth // v may contain itself
	switch v := v.(type) {
	case nil:
		return append(b, "null"...), true
	case bool:
		return strconv.AppendBool(b, v), true
	case int:
		return strconv.AppendInt(b, int64(v), 10), true
	case float64:
		return jsontext.AppendFloat(b, v, 64), !math.IsNaN(v) && !math.IsInf(v, 0)
	case json.Number:
		extended = append(b, v...)
		return extended, v != "" && (&scanner{b: extended}).skipNumber(len(b)) == len(extended)
	case string:
		return appendString(b, v)
	case []any:
		b = append(b, '[')
		for i := 0; ok && i < len(v); i++ {
			b, ok = appendParsed(AppendComma(b, i), v[i], depth+1)
		}
		return append(b, ']'), ok && v != nil
	case map[string]any:
		names := make([]string, 0, 16)
		for name := range v {
			names = append(names, name)
		}
		slices.Sort(names)
		b = append(b, '{')
		for i := 0; ok && i < len(names); i++ {
			if b, ok = appendString(AppendComma(b, i), names[i]); ok {
				b, ok = appendParsed(append(b, ':'), v[names[i]], depth+1)
			}
		}
		return append(b, '}'), ok && v != nil
	}
	return b, false
}

// AppendComma appends the comma that precedes each member or element but the first.
func AppendComma(b []byte, index int) []byte {
	if index > 0 {
		return append(b, ',')
	}
	return b
}

// appendString is appendParsed for a string. Unlike jsontext, encoding/json escapes the line breaks of JavaScript.
func appendString(b []byte, s string) (extended []byte, ok bool) {
	for i := range len(s) {
		if c := s[i]; c < ' ' || c > '~' || c == '"' || c == '\\' {
			b, err := jsontext.AppendQuote(b, s)
			return b, err == nil && !strings.Contains(s, "\u2028") && !strings.Contains(s, "\u2029")
		}
	}
	return append(append(append(b, '"'), s...), '"'), true
}

// AppendText is a faster Append for a string.
func AppendText(b []byte, s string) []byte {
	extended, ok := appendString(b, s)
	if !ok {
		extended, _ = Append(b, s) // a string always encodes
	}
	return extended
}

// EncodeJSON encodes v as one line of JSON, without escaping HTML characters.
func EncodeJSON(v any) ([]byte, error) {
	b, err := Append(nil, v)
	if err != nil {
		return nil, fmt.Errorf("encode JSON: %w", err)
	}
	return b, nil
}
