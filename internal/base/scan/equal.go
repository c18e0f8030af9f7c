package scan

import (
	"bytes"
	"encoding/json"
	"reflect"
)

// Equal reports whether a and b are the same bytes, or JSON that differs only in whitespace, escapes and the order of
// members. Numbers must have the same digits.
func Equal(a, b []byte) bool {
	decode := func(doc []byte) (value any) {
		decoder := json.NewDecoder(bytes.NewReader(doc))
		decoder.UseNumber()
		_ = decoder.Decode(&value) // doc is valid
		return value
	}
	return bytes.Equal(a, b) || Valid(a) && Valid(b) && reflect.DeepEqual(decode(a), decode(b))
}
