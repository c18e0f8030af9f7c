package expr

import (
	"crypto/sha256"
	"errors"
	"reflect"
	"time"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/resources/internal/lazy"
)

// The functions of this file replace the built-in ones of their names, which would need a whole document parsed.

var errNoList = errors.New("the argument is not a list") // explainCallError words it

// isList reports whether List would return true for v. It parses nothing.
func isList(v any) bool {
	if v, isLazy := v.(lazy.Value); isLazy {
		return v.IsList()
	}
	return reflect.ValueOf(v).Kind() == reflect.Slice
}

// flatten returns the elements of a list at any depth.
func flatten(args ...any) (any, error) {
	if !isList(args[0]) {
		return nil, errNoList
	}
	return appendElements([]any{}, args[0]), nil
}

// appendElements appends v to all or, if v is a list, its elements at any depth.
func appendElements(all []any, v any) []any {
	if !isList(v) {
		return append(all, v)
	}
	list, _ := List(v)
	for _, element := range list {
		all = appendElements(all, element)
	}
	return all
}

// fromPairs returns the map for a list of keys with their values. It panics if a key is a list or an object.
func fromPairs(args ...any) (any, error) {
	pairs, ok := List(args[0])
	if !ok {
		return nil, errNoList
	}
	members := make(map[any]any, len(pairs))
	for _, element := range pairs {
		pair, _ := List(element)
		if len(pair) != 2 {
			return nil, errors.New("an element is not a pair")
		}
		members[lazy.Open(pair[0])] = pair[1]
	}
	return members, nil
}

// uniq returns a list without the elements that equal an earlier one. The built-in function compares each object with
// all others.
func uniq(args ...any) (any, error) {
	list, ok := List(args[0])
	if !ok {
		return nil, errNoList
	}
	kept, seen := []any{}, map[any]bool{}
	for _, element := range list {
		key, err := identifyValue(element)
		if err != nil {
			return nil, err
		}
		if !seen[key] {
			kept, seen[key] = append(kept, element), true
		}
	}
	return kept, nil
}

// identifyValue returns a map key that equal values share.
func identifyValue(v any) (any, error) {
	switch v := v.(type) {
	case string:
		return v, nil
	case time.Time:
		return v.UTC(), nil
	}
	v, err := convertMaps(lazy.OpenAll(v))
	if err != nil {
		return nil, err
	}
	encoded, err := scan.EncodeJSON(v)
	return sha256.Sum256(encoded), err
}
