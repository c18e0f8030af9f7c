package resources

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"github.com/expr-lang/expr/vm/runtime"
)

// toFloat returns a value as expressions compute and compare with it. A json.Number with a fraction or an exponent
// becomes a float64. A whole number that is too large for an int stays what it is: such ids can be compared with their
// like, which floats would take for equal.
func toFloat(v any) any {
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

// toFloats does so for a value with all that it holds. It returns a copy where there is something to change.
func toFloats(v any) any {
	switch v := v.(type) {
	case []any:
		if !slices.ContainsFunc(v, hasNumbers) {
			return v
		}
		list := make([]any, len(v))
		for i := range v {
			list[i] = toFloats(v[i])
		}
		return list
	case map[string]any:
		if !hasNumbers(v) {
			return v
		}
		members := make(map[string]any, len(v))
		for name := range v {
			members[name] = toFloats(v[name])
		}
		return members
	}
	return toFloat(v)
}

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

// passThroughFuncs are the functions of the language that hand on what they are given, or write it down. All others compute.
var passThroughFuncs = []string{
	"concat", "first", "flatten", "fromPairs", "get", "join", "keys", "last", "len", "reverse", "slice", "string", "take",
	"toJSON", "toPairs", "uniq", "values",
}

// withExactNumbers has a function of the language keep the digits of what it passes on, and compute with all else.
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
			args[i] = toFloats(args[i])
		}
		return f(args...)
	}
}

// fromJSON reads a text as the data of a message is read.
func fromJSON(args ...any) (any, error) {
	text, ok := args[0].(string)
	if !ok {
		return nil, errors.New("it is no text")
	}
	return ParseExact([]byte(text))
}

// withNumericSort sorts a list by what its elements are worth, and returns them as they came.
func withNumericSort(f func(...any) (any, error)) func(...any) (any, error) {
	return func(args ...any) (any, error) {
		list, ok := args[0].([]any)
		if !ok || !slices.ContainsFunc(list, hasNumbers) {
			return f(args...)
		}
		list = slices.Clone(list)
		descending := len(args) > 1 && args[1] == "desc"
		slices.SortStableFunc(list, func(a, b any) int {
			a, b = toFloat(a), toFloat(b)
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
