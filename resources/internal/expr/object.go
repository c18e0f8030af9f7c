package expr

import (
	"reflect"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/internal/base/scan"
)

// The results of fromPairs and groupBy have keys of any type, so that groupBy(data, .n)[2] finds its group. They become
// objects where they leave the expression: in its result, and in the arguments of toJSON and jwt.

const errSameName = hint(`fromPairs or groupBy has two keys that give the same name, such as 1 and "1"; convert the keys with string(…)`)

// mayMakeMaps reports whether an expression may have a map that is not an object.
func mayMakeMaps(source string) bool {
	return strings.Contains(source, "fromPairs") || strings.Contains(source, "groupBy")
}

// convertMaps returns v with an object for each result of fromPairs or groupBy, at any depth. It copies only the lists
// and objects that contain one, so that Original still finds the source of the others.
func convertMaps(v any) (_ any, err error) {
	if !hasMaps(v) {
		return v, nil
	}
	if list, isList := v.([]any); isList {
		list = slices.Clone(list)
		for i := 0; i < len(list) && err == nil; i++ {
			list[i], err = convertMaps(list[i])
		}
		return list, err
	}
	members := map[string]any{}
	for key, value := range reflect.ValueOf(v).Seq2() {
		name, err := formatKey(key.Interface())
		if err != nil {
			return nil, err
		}
		if _, isTaken := members[name]; isTaken {
			return nil, errSameName
		}
		if members[name], err = convertMaps(value.Interface()); err != nil {
			return nil, err
		}
	}
	return members, nil
}

// hasMaps reports whether v is or contains a result of fromPairs or groupBy.
func hasMaps(v any) bool {
	switch v := v.(type) {
	case map[any]any, map[any][]any:
		return true
	case []any:
		return slices.ContainsFunc(v, hasMaps)
	case map[string]any:
		for _, member := range v {
			if hasMaps(member) {
				return true
			}
		}
	}
	return false
}

// formatKey returns the name of the member for a key: text as it is, and other values as in JSON, such as 2.5 or null.
func formatKey(key any) (string, error) {
	if text, isText := key.(string); isText {
		return text, nil
	}
	raw, err := scan.EncodeJSON(key)
	return strings.Trim(string(raw), `"`), err // a time has quotes
}

// withObjects makes f receive its arguments as convertMaps returns them.
func withObjects(f func(...any) (any, error)) func(...any) (any, error) {
	return func(args ...any) (_ any, err error) {
		for i := range args {
			if args[i], err = convertMaps(args[i]); err != nil {
				return nil, err
			}
		}
		return f(args...)
	}
}
