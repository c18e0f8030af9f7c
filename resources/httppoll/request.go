package httppoll

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"

	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/paging"
	"github.com/drm-cluster/drm/resources/internal/polling"
)

// requestBody is the "body" field: a string, or a JSON object or list.
type requestBody struct {
	text     string
	template paging.Template // nil if text has no placeholders
}

// UnmarshalJSON decodes a string, an object or a list.
func (b *requestBody) UnmarshalJSON(raw []byte) error {
	var t paging.Template
	if err := t.UnmarshalJSON(raw); err != nil {
		return err
	}
	var compact bytes.Buffer
	if json.Unmarshal(raw, &b.text) != nil && json.Compact(&compact, raw) == nil {
		b.text = compact.String()
	}
	if strings.Contains(b.text, "${") {
		b.template = t
	}
	return nil
}

// checkRequest compiles and validates the requests.
func (s *spec) checkRequest() error {
	s.Spec.Body, s.ignoredText = s.Body.text, fmt.Sprint(s.HashIgnore)
	s.requests = paging.Plan{Request: &s.Spec, Query: s.Query, Body: s.Body.template, CursorParam: s.Cursor.Param}
	return s.Pagination.Compile(&s.requests)
}

// describeQuery returns the query without a cursor, a time or the secrets of expressions. Stored hashes of the result
// identify what a spec requests, so it must not change between releases.
func (s *spec) describeQuery() string {
	if len(s.Query) == 0 {
		return ""
	}
	if _, err := s.Body.template.Fill(polling.Env{}, s.Secrets); err != nil {
		return ""
	}
	query, size := url.Values{}, 0
	for name, t := range s.Query {
		switch value, err := t.Fill(polling.Env{}, s.Secrets); {
		case err != nil, size+len(value) > expr.MaxHeadBytes:
			return ""
		case value != "":
			size += len(value)
			query.Set(name, value)
		}
	}
	return query.Encode()
}
