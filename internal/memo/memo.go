// Package memo spares decoding the same JSON again and again. The claims of one request all have the same value, and
// every node reads each of them.
package memo

import (
	"bytes"
	"encoding/json"
)

// JSON remembers what it has decoded last. The zero value is ready, for one goroutine.
type JSON[T any] struct {
	text  []byte
	value *T
	err   error
}

// Decode does as json.Unmarshal. The value is never nil, and must not be changed: other callers get it too.
func (m *JSON[T]) Decode(text []byte) (*T, error) {
	if m.value == nil || !bytes.Equal(text, m.text) {
		m.text, m.value = append(m.text[:0], text...), new(T)
		m.err = json.Unmarshal(text, m.value)
	}
	return m.value, m.err
}
