package httppoll

import (
	"fmt"

	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/lazy"
	"github.com/drm-cluster/drm/resources/internal/paging"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

// listItems returns the items of a page. A response without the member that items names fails the poll, which can be
// repeated, and so does one that is no list when items is empty.
func (s *spec) listItems(p *page) ([]any, error) {
	if s.Format == formatXML {
		return s.listXML(p)
	}
	found, isNull, err := paging.FindItems(p.Data, s.Items.String(), func(data any) (any, error) {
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
	items, isList := expr.List(found)
	switch {
	case isList:
		p.lacksList = isNull
		return items, nil
	case found == nil || s.Items.Empty():
		return nil, fmt.Errorf("found %s; expected a list (see items)", describeJSON(found))
	}
	members, _ := lazy.Open(found).(map[string]any)
	p.lacksList = len(members) == 0
	return pipeline.ToItems(found), nil
}

// checkEmptyPage returns an error if p, the current page of w, seems to have an error in place of its items. In a spec
// with "error", only that expression decides.
func (s *spec) checkEmptyPage(p *page, w *paging.Pager) error {
	if p.blank || !s.Error.Empty() || len(p.Items) > 0 && !p.lacksList {
		return nil
	}
	if err := w.CheckEmptyPage(paging.Page{Response: p.source, Data: p.Data}, !p.lacksList, s.Items.String()); err != nil {
		return fmt.Errorf("page %d: %w", p.Page, err)
	}
	return nil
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
