package scan

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
)

// ParseExact parses one JSON value. Integers that fit become int, and every other number stays a json.Number.
func ParseExact(data []byte) (any, error) {
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.UseNumber()
	var v any
	if err := dec.Decode(&v); err != nil {
		return nil, fmt.Errorf("read JSON: %w", err)
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return nil, errors.New("read JSON: unexpected data after the value")
	}
	return convertInts(v), nil
}

// convertInts replaces, in place, every json.Number in v that fits an int.
func convertInts(v any) any {
	switch v := v.(type) {
	case json.Number:
		if n, err := strconv.Atoi(v.String()); err == nil {
			return n
		}
	case []any:
		for i := range v {
			v[i] = convertInts(v[i])
		}
	case map[string]any:
		for k := range v {
			v[k] = convertInts(v[k])
		}
	}
	return v
}

// ToFloat converts a json.Number with a fraction or an exponent to float64, for arithmetic and comparison. It returns
// other values unchanged. In particular, an integer too large for an int stays a json.Number, because different large
// IDs would compare equal as floats.
func ToFloat(v any) any {
	n, ok := v.(json.Number)
	if !ok || !strings.ContainsAny(string(n), ".eE") {
		return v
	}
	f, err := n.Float64()
	if err != nil {
		return v
	}
	return f
}

// ToFloats applies ToFloat to v and everything it contains. It copies only the lists and maps that contain a
// json.Number.
func ToFloats(v any) any {
	switch v := v.(type) {
	case []any:
		if !slices.ContainsFunc(v, HasNumbers) {
			return v
		}
		list := make([]any, len(v))
		for i := range v {
			list[i] = ToFloats(v[i])
		}
		return list
	case map[string]any:
		if !HasNumbers(v) {
			return v
		}
		members := make(map[string]any, len(v))
		for name := range v {
			members[name] = ToFloats(v[name])
		}
		return members
	}
	return ToFloat(v)
}

// HasNumbers reports whether v is or contains a json.Number.
func HasNumbers(v any) bool {
	switch v := v.(type) {
	case json.Number:
		return true
	case []any:
		return slices.ContainsFunc(v, HasNumbers)
	case map[string]any:
		for name := range v {
			if HasNumbers(v[name]) {
				return true
			}
		}
	}
	return false
}

// ShortenNumbers returns a copy of v in which every json.Number that a float64 preserves is replaced by that float64.
func ShortenNumbers(v any) any {
	switch v := v.(type) {
	case json.Number:
		if f, ok := ToFloat(v).(float64); ok && sameNumber(string(v), strconv.FormatFloat(f, 'e', -1, 64)) {
			return f
		}
	case []any:
		list := make([]any, len(v))
		for i := range v {
			list[i] = ShortenNumbers(v[i])
		}
		return list
	case map[string]any:
		members := make(map[string]any, len(v))
		for name := range v {
			members[name] = ShortenNumbers(v[name])
		}
		return members
	}
	return v
}

// sameNumber reports whether two JSON numbers are exactly equal.
func sameNumber(a, b string) bool {
	digitsA, exponentA := splitScientific(a)
	digitsB, exponentB := splitScientific(b)
	return digitsA == digitsB && (digitsA == "" || exponentA == exponentB && a[0] == '-' == (b[0] == '-'))
}

// splitScientific returns the significant digits of a JSON number and the decimal exponent of the first of them.
func splitScientific(number string) (digits string, exponent int) {
	mantissa, power, _ := strings.Cut(strings.ToLower(strings.TrimPrefix(number, "-")), "e")
	whole, fraction, _ := strings.Cut(mantissa, ".")
	exponent, _ = strconv.Atoi(power) // an exponent that is out of range matches no float64 anyway
	digits = strings.TrimLeft(whole+fraction, "0")
	exponent += len(digits) - len(fraction)
	return strings.TrimRight(digits, "0"), exponent
}
