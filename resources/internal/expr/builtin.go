package expr

import (
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"

	"github.com/expr-lang/expr/builtin"
	"github.com/expr-lang/expr/conf"
)

// builtinNames lists the library's functions that expressions may call. A user's module can select a newer library,
// whose additions would have no cost in callCost, and would invalidate the specs that declare their names with "let".
var builtinNames = []string{
	"abs", "all", "any", "bitand", "bitnand", "bitnot", "bitor", "bitshl", "bitshr", "bitushr", "bitxor", "ceil",
	"concat", "count", "date", "duration", "filter", "find", "findIndex", "findLast", "findLastIndex", "first",
	"flatten", "float", "floor", "fromBase64", "fromJSON", "fromPairs", "get", "groupBy", "hasPrefix", "hasSuffix",
	"indexOf", "int", "join", "keys", "last", "lastIndexOf", "len", "lower", "map", "max", "mean", "median", "min",
	"none", "now", "one", "reduce", "repeat", "replace", "reverse", "round", "sort", "sortBy", "split", "splitAfter",
	"string", "sum", "take", "timezone", "toBase64", "toJSON", "toPairs", "trim", "trimPrefix", "trimSuffix", "type",
	"uniq", "upper", "values",
}

// removeUnlistedBuiltins removes the functions that are not in builtinNames from config.
func removeUnlistedBuiltins(config *conf.Config) {
	for name := range config.Builtins {
		if !slices.Contains(builtinNames, name) {
			delete(config.Builtins, name)
			config.Disabled[name] = true
		}
	}
}

// adaptBuiltin returns a built-in function with this package's corrections.
func adaptBuiltin(f *builtin.Function) func(...any) (any, error) {
	exact := withExactNumbers(f.Name, builtinFunc(f))
	switch f.Name {
	case "date":
		return withKnownZones(exact)
	case "keys", "values", "toPairs":
		return withSortedMembers(f.Name, exact)
	case "flatten":
		return flatten
	case "fromPairs":
		return fromPairs
	case "uniq":
		return uniq
	case "toJSON":
		return withObjects(exact)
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
			v, _, err := f.Safe(math.MaxInt, args...) // meterFunc has applied the limit
			return v, err
		}
	}
	return f.Func
}

// withSortedMembers makes the built-in keys, values or toPairs list a map's members by name instead of at random, so
// that items have the same order and the same hash each time.
func withSortedMembers(function string, f func(...any) (any, error)) func(...any) (any, error) {
	return func(args ...any) (any, error) {
		from := reflect.ValueOf(args[0])
		if from.Kind() != reflect.Map {
			return f(args...)
		}
		type member struct {
			name       string
			key, value any
		}
		members := make([]member, 0, from.Len())
		for key, value := range from.Seq2() {
			name, _ := formatKey(key.Interface()) // a key without a name, such as +Inf, comes first
			members = append(members, member{name, key.Interface(), value.Interface()})
		}
		slices.SortFunc(members, func(a, b member) int {
			if a.name == b.name { // 1 and "1"
				return strings.Compare(fmt.Sprintf("%T %[1]v", a.key), fmt.Sprintf("%T %[1]v", b.key))
			}
			return strings.Compare(a.name, b.name)
		})
		list := make([]any, len(members))
		for i, m := range members {
			switch function {
			case "keys":
				list[i] = m.key
			case "values":
				list[i] = m.value
			default:
				list[i] = []any{m.key, m.value}
			}
		}
		return list, nil
	}
}
