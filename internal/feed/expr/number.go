package expr

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/expr-lang/expr/vm/runtime"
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
		if !slices.ContainsFunc(v, hasNumbers) {
			return v
		}
		list := make([]any, len(v))
		for i := range v {
			list[i] = ToFloats(v[i])
		}
		return list
	case map[string]any:
		if !hasNumbers(v) {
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

// hasNumbers reports whether v is or contains a json.Number.
func hasNumbers(v any) bool {
	switch v := v.(type) {
	case json.Number:
		return true
	case []any:
		return slices.ContainsFunc(v, hasNumbers)
	case map[string]any:
		for name := range v {
			if hasNumbers(v[name]) {
				return true
			}
		}
	}
	return false
}

// passThroughFuncs lists the built-in functions that only rearrange or format their arguments. All others compute.
var passThroughFuncs = []string{
	"concat", "first", "flatten", "fromPairs", "get", "join", "keys", "last", "len", "reverse", "slice", "string", "take",
	"toJSON", "toPairs", "uniq", "values",
}

// withExactNumbers adapts the named built-in function to json.Number arguments. A function that passes numbers through
// keeps their digits, and a function that computes receives floats.
func withExactNumbers(name string, f func(...any) (any, error)) func(...any) (any, error) {
	switch {
	case name == "fromJSON":
		return fromJSON
	case name == "sort":
		return withNumericSort(f)
	case slices.Contains(passThroughFuncs, name):
		return f
	}
	return func(args ...any) (any, error) {
		for i := range args {
			args[i] = ToFloats(args[i])
		}
		return f(args...)
	}
}

// fromJSON replaces the built-in function of that name with one that parses numbers as ParseExact does.
func fromJSON(args ...any) (any, error) {
	text, ok := args[0].(string)
	if !ok {
		return nil, errors.New("the argument is not a string")
	}
	return ParseExact([]byte(text))
}

// withNumericSort wraps the built-in sort so that it orders json.Number elements by value and keeps their digits.
func withNumericSort(f func(...any) (any, error)) func(...any) (any, error) {
	return func(args ...any) (any, error) {
		list, ok := args[0].([]any)
		if !ok || !slices.ContainsFunc(list, hasNumbers) {
			return f(args...)
		}
		list = slices.Clone(list)
		descending := len(args) > 1 && args[1] == "desc"
		slices.SortStableFunc(list, func(a, b any) int {
			a, b = ToFloat(a), ToFloat(b)
			switch less, more := runtime.Less(a, b), runtime.Less(b, a); {
			case less == more:
				return 0
			case less != descending:
				return -1
			}
			return 1
		})
		return list, nil
	}
}
