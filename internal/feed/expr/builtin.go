package expr

import (
	"maps"
	"slices"

	"github.com/expr-lang/expr/builtin"
)

// adaptBuiltin returns a built-in function with this package's corrections.
func adaptBuiltin(f *builtin.Function) func(...any) (any, error) {
	exact := withExactNumbers(f.Name, builtinFunc(f))
	switch f.Name {
	case "date":
		return withKnownZones(exact)
	case "keys", "values", "toPairs":
		return withSortedMembers(f.Name, exact)
	case "max", "min":
		return withTimesAndText(f.Name, exact)
	}
	return exact
}

// builtinFunc returns a built-in function with one signature, whichever of the library's three it implements.
func builtinFunc(f *builtin.Function) func(...any) (any, error) {
	switch {
	case f.Fast != nil:
		return func(args ...any) (any, error) { return f.Fast(args[0]), nil }
	case f.Safe != nil:
		return func(args ...any) (any, error) {
			v, _, err := f.Safe(args...)
			return v, err
		}
	}
	return f.Func
}

// withSortedMembers makes the built-in keys, values or toPairs list an object's members by name instead of at random, so
// that items have the same order and the same hash each time.
func withSortedMembers(function string, f func(...any) (any, error)) func(...any) (any, error) {
	return func(args ...any) (any, error) {
		members, isObject := args[0].(map[string]any)
		if !isObject {
			return f(args...)
		}
		list := make([]any, len(members))
		for i, name := range slices.Sorted(maps.Keys(members)) {
			switch function {
			case "keys":
				list[i] = name
			case "values":
				list[i] = members[name]
			default:
				list[i] = []any{name, members[name]}
			}
		}
		return list, nil
	}
}
