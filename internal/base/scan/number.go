package scan

import (
	"encoding/json"
	"encoding/json/jsontext"
	"math"
	"slices"
	"strconv"
	"strings"
)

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
		if f, ok := parseExactFloat(string(v)); ok {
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

// exactDigits is the number of decimal digits that a float64 always preserves, unless it is next to its limits.
const exactDigits = 15

// parseExactFloat returns the float64 that preserves a JSON number with a fraction or an exponent, if there is one.
func parseExactFloat(number string) (f float64, ok bool) {
	if !strings.ContainsAny(number, ".eE") {
		return 0, false
	}
	f, err := strconv.ParseFloat(number, 64)
	isShort := len(number) <= exactDigits && math.Abs(f) > 1e-300
	return f, err == nil && (isShort || sameNumber(number, strconv.FormatFloat(f, 'e', -1, 64)))
}

// AppendShortNumber appends a JSON number as Append would after ParseExact and ShortenNumbers: 21.50 as 21.5, 1e2 as 100
// and -0 as 0. Most numbers need no conversion for that.
func AppendShortNumber(b []byte, number string) []byte {
	hasFraction, hasExponent := false, false
	for i := range len(number) {
		hasFraction, hasExponent = hasFraction || number[i] == '.', hasExponent || number[i] > '9'
	}
	switch {
	case number == "-0":
		return append(b, '0')
	case hasExponent || hasFraction && strings.HasPrefix(strings.TrimPrefix(number, "-"), "0.000000"): // may be written as 1e-7
	case !hasFraction || number[len(number)-1] != '0':
		return append(b, number...)
	case len(number) <= exactDigits:
		return append(b, strings.TrimSuffix(strings.TrimRight(number, "0"), ".")...)
	}
	if f, ok := parseExactFloat(number); ok {
		return jsontext.AppendFloat(b, f, 64)
	}
	return append(b, number...)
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
