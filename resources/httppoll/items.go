package httppoll

import (
	"fmt"

	"github.com/drm-cluster/drm/internal/base/lazy"
	"github.com/drm-cluster/drm/internal/feed/paging"
	"github.com/drm-cluster/drm/internal/feed/pipeline"
	"github.com/drm-cluster/drm/resources"
)

// listItems returns the items of a page. A response without the member that items names fails the poll, which can be
// repeated, and so does one that is no list when items is empty.
func (s *spec) listItems(p *page) ([]any, error) {
	if s.Format == formatXML {
		return s.listXML(p)
	}
	found, err := paging.FindItems(p.Data, s.Items.String(), func(data any) (any, error) {
		if s.Items.Empty() {
			return data, nil
		}
		env := p.pageEnv
		env.Data = data
		return s.Items.Eval(env)
	})
	if err != nil {
		return nil, err
	}
	if _, isList := resources.List(found); !isList && (found == nil || s.Items.Empty()) {
		return nil, fmt.Errorf("found %s; expected a list (see items)", describeJSON(found))
	}
	return pipeline.ToItems(found), nil
}

// describeJSON names the type of a JSON value other than a list, for an error message.
func describeJSON(v any) string {
	switch lazy.Open(v).(type) {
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
