package paging

import (
	"maps"
	"strings"

	"github.com/drm-cluster/drm/resources/internal/lazy"
)

// maxSearchedList is the length of the longest list in which FindItems looks for null.
const maxSearchedList = 100

// FindItems returns the result of the expression "items" for the data of a page. source is its text, and evaluate runs
// it. The result is nil only if the page lacks the list, and not if it has null for an empty one, as Go encodes that.
// isNull reports either case.
func FindItems(data any, source string, evaluate func(data any) (any, error)) (found any, isNull bool, err error) {
	found, err = evaluate(data)
	if isNull = err == nil && found == nil; isNull {
		found, err = evaluate(replaceNulls(data, source))
	}
	return found, isNull, err
}

// replaceNulls returns a copy of parsed JSON with an empty list for each null. Of a large document, it parses only
// short lists and the members that source names.
func replaceNulls(data any, source string) any {
	_, isLazy := data.(lazy.Value)
	switch v := lazy.Open(data).(type) {
	case nil:
		return []any{}
	case []any:
		if len(v) > maxSearchedList {
			break
		}
		list := make([]any, len(v))
		for i := range v {
			list[i] = replaceNulls(v[i], source)
		}
		return list
	case map[string]any:
		members := maps.Clone(v)
		for name := range v {
			if !isLazy || strings.Contains(source, name) {
				members[name] = replaceNulls(v[name], source)
			}
		}
		return members
	}
	return data
}
