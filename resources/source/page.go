package source

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/drm-cluster/drm/internal/base/text"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/lazy"
	"github.com/drm-cluster/drm/resources/internal/paging"
	"github.com/drm-cluster/drm/resources/internal/polling"
)

const expectedList = `expected {"data": […]} (see items and format)`

// page is a parsed response.
type page struct {
	env    pageEnv
	resp   *polling.Response
	isNull bool // the list is null
}

// parsePage parses the response for the page with the given number. It fails if the page as a whole can't be trusted.
// Entries are parsed only when they are used.
func (s *spec) parsePage(resp *polling.Response, number int) (*page, error) {
	p := &page{resp: resp, env: pageEnv{Status: resp.Status, Headers: resp.Headers(), Page: number}}
	if resp.Status == http.StatusNoContent && number > 1 {
		return p, nil
	}
	body, err := text.UTF8(resp.Body)
	if err != nil {
		return nil, fmt.Errorf("read list: the body %w", err)
	}
	if s.Format == formatLines {
		if body, err = lazy.JoinLines(body); err != nil {
			return nil, err
		}
	}
	p.env.Data, err = lazy.ParseJSON(body, int(s.MaxBody))
	if _, isMalformed := errors.AsType[*json.SyntaxError](err); isMalformed && s.Items.Empty() {
		return nil, fmt.Errorf("the body is not JSON: %w; %s", err, expectedList)
	} else if err != nil {
		return nil, err
	}
	p.env.Items, err = s.listEntries(p)
	return p, err
}

// listEntries returns the entries of a page. null stands for an empty list only after the first page, where it can't
// remove everything, and sets p.isNull.
func (s *spec) listEntries(p *page) ([]any, error) {
	env := p.env
	find := func(data any) (any, error) {
		env.Data = data
		return s.selectList(env)
	}
	var found any
	var err error
	if env.Page > 1 {
		found, p.isNull, err = paging.FindItems(env.Data, cmp.Or(s.Items.String(), "data"), find)
	} else {
		found, err = find(env.Data)
	}
	switch entries, isList := expr.List(found); {
	case isList, err != nil:
		return entries, err
	case !s.Items.Empty():
		return nil, errors.New("evaluate items: the result is not a list")
	case found == nil:
		return nil, errors.New("read list: the body has no member data; " + expectedList)
	}
	return nil, errors.New("read list: the member data is not a list; " + expectedList)
}

// selectList returns the value that should be the list of a page.
func (s *spec) selectList(env pageEnv) (any, error) {
	if s.Format == formatLines {
		return env.Data, nil
	}
	if !s.Items.Empty() {
		list, err := s.Items.Eval(env)
		if err != nil {
			return nil, fmt.Errorf("evaluate items: %w", err)
		}
		return list, nil
	}
	members, isObject := lazy.Open(env.Data).(map[string]any)
	if !isObject {
		return nil, errors.New("read list: the body is not an object; " + expectedList)
	}
	list := members["data"]
	for name, member := range members {
		if list == nil && strings.EqualFold(name, "data") {
			list = member
		}
	}
	return list, nil
}

// evaluateNext returns the result of pagination.next, or nil.
func (s *spec) evaluateNext(p *page) (next any, err error) {
	if !s.Pagination.Next.Empty() && p.resp.Status != http.StatusNoContent {
		if next, err = s.Pagination.Next.Eval(p.env); err != nil {
			err = fmt.Errorf("evaluate pagination.next: %w", err)
		}
	}
	return next, err
}
