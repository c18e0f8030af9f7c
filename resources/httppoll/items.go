package httppoll

import (
	"fmt"

	"github.com/drm-cluster/drm/internal/feed/pipeline"
	"github.com/drm-cluster/drm/resources"
)

// listItems returns the items of a page. A response without the member that items names fails the poll, which can be
// repeated, and so does one that is no list when items is empty.
func (s *spec) listItems(p *page) ([]any, error) {
	if s.Format == formatXML {
		return s.listXML(p)
	}
	a := p.pageEnv
	pick := func() (any, error) {
		if s.Items.Empty() {
			return a.Data, nil
		}
		return s.Items.Eval(a)
	}
	found, err := pick()
	if err == nil && found == nil {
		// An empty list may be encoded as null, as Go does. A missing member also gives nil, and still does after this.
		a.Data = listsForNulls(a.Data)
		found, err = pick()
	}
	if err != nil {
		return nil, err
	}
	if _, isList := resources.List(found); !isList && (found == nil || s.Items.Empty()) {
		return nil, fmt.Errorf("found %s; expected a list (see items)", describeJSON(found))
	}
	return pipeline.ToItems(found), nil
}

// listsForNulls returns a copy of a JSON value in which every null is replaced by an empty list.
func listsForNulls(v any) any {
	switch v := v.(type) {
	case nil:
		return []any{}
	case []any:
		list := make([]any, len(v))
		for i := range v {
			list[i] = listsForNulls(v[i])
		}
		return list
	case map[string]any:
		members := make(map[string]any, len(v))
		for name := range v {
			members[name] = listsForNulls(v[name])
		}
		return members
	}
	return v
}

// describeJSON names the type of a JSON value other than a list, for an error message.
func describeJSON(v any) string {
	switch v.(type) {
	case nil:
		return "null"
	case map[string]any:
		return "an object"
	case string:
		return "text"
	case bool:
		return "true or false"
	}
	return "a number"
}
