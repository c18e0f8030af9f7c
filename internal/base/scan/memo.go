package scan

import (
	"bytes"
	"encoding/json"
)

// Memo caches the last decoded value, because all claims of one transaction have the same value, and every node decodes
// each of them. The zero value is ready to use. It is not safe for concurrent use.
type Memo[T any] struct {
	text  []byte
	value *T
	err   error
}

// Decode is like json.Unmarshal. The result is never nil, and must not be modified, because later calls may return it
// too.
func (m *Memo[T]) Decode(text []byte) (*T, error) {
	if m.value == nil || !bytes.Equal(text, m.text) {
		m.text, m.value = append(m.text[:0], text...), new(T)
		m.err = json.Unmarshal(text, m.value)
	}
	return m.value, m.err
}
