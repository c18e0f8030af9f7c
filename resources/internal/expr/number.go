package expr

import (
	"errors"
	"slices"

	"github.com/expr-lang/expr/vm/runtime"

	"github.com/drm-cluster/drm/internal/base/scan"
)

// passThroughFuncs lists the built-in functions that only rearrange or format their arguments. All others compute.
var passThroughFuncs = []string{
	"concat", "first", "get", "join", "keys", "last", "len", "reverse", "slice", "string", "take", "toJSON", "toPairs", "values",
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
			args[i] = scan.ToFloats(args[i])
		}
		return f(args...)
	}
}

// fromJSON replaces the built-in function of that name with one that parses numbers as scan.ParseExact does.
func fromJSON(args ...any) (any, error) {
	text, ok := args[0].(string)
	if !ok {
		return nil, errors.New("the argument is not a string")
	}
	return scan.ParseExact([]byte(text))
}

// withNumericSort wraps the built-in sort so that it orders json.Number elements by value and keeps their digits.
func withNumericSort(f func(...any) (any, error)) func(...any) (any, error) {
	return func(args ...any) (any, error) {
		list, ok := args[0].([]any)
		if !ok || !slices.ContainsFunc(list, scan.HasNumbers) {
			return f(args...)
		}
		list = slices.Clone(list)
		descending := len(args) > 1 && args[1] == "desc"
		slices.SortStableFunc(list, func(a, b any) int {
			a, b = scan.ToFloat(a), scan.ToFloat(b)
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
