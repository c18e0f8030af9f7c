package scan

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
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
	buffer := bytes.NewBuffer(b)
	if err := NewEncoder(buffer).Encode(v); err != nil {
		return b, err
	}
	return bytes.TrimSuffix(buffer.Bytes(), []byte("\n")), nil
}

// AppendText is a faster Append for a string.
func AppendText(b []byte, s string) []byte {
	for i := range len(s) {
		if c := s[i]; c < ' ' || c > '~' || c == '"' || c == '\\' {
			b, _ = Append(b, s) // a string always encodes
			return b
		}
	}
	return append(append(append(b, '"'), s...), '"')
}

// EncodeJSON encodes v as one line of JSON, without escaping HTML characters.
func EncodeJSON(v any) ([]byte, error) {
	b, err := Append(nil, v)
	if err != nil {
		return nil, fmt.Errorf("encode JSON: %w", err)
	}
	return b, nil
}
