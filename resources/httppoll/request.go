package httppoll

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/feed/pipeline"
	"github.com/drm-cluster/drm/internal/feed/placeholder"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
)

// requestEnv is the environment of the placeholders in url, query, headers and body. Its time is that of the first page,
// so that all pages belong to one time window, unless the requests are signed.
type requestEnv struct {
	placeholder.Common
	Cursor string `expr:"cursor"` // the value that cursor.param would send
	Next   any    `expr:"next"`   // the result of pagination.next for this page; nil on the first
	Page   int    `expr:"page"`

	PollTime time.Time `expr:"poll_time"` // the time of the first page, also if the requests are signed
}

type template = resources.Template[requestEnv]

// requestBody is the "body" field: a string, or a JSON object or list.
type requestBody struct {
	text     string
	template template // nil if text has no placeholders
}

// UnmarshalJSON decodes a string, an object or a list.
func (b *requestBody) UnmarshalJSON(raw []byte) error {
	var t template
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

// checkRequest compiles and validates the placeholders, and then the embedded pull.Spec, which gets the parts that are
// the same in every request.
func (s *spec) checkRequest() (err error) {
	s.writtenURL, s.Spec.Body, s.Spec.Headers = s.URL, s.Body.text, s.Headers.ListFixed()
	s.URL, s.urlTemplate, err = placeholder.ParseURL[requestEnv]("url", s.URL, s.Secrets)
	if err == nil {
		err = s.Spec.Check()
	}
	errs := []error{err, s.Headers.Check("headers", s.Secrets), placeholder.Check("body", s.Body.template, s.Secrets)}
	for name, value := range s.Query {
		errs = append(errs, placeholder.Check("query."+name, value, s.Secrets))
	}
	s.isSigned = s.Headers.Uses("time") || s.Headers.Uses("request") ||
		s.hasPlaceholder(func(t template) bool { return t.Uses("secret") && t.Uses("time") })
	movesStart := s.isSigned && s.Pagination.Type == pagesPage &&
		s.hasPlaceholder(func(t template) bool { return t.Uses("cursor") && t.Uses("time") && !t.Uses("secret") })
	return errors.Join(append(errs, resources.WrongIf(movesStart, "pagination",
		"would skip items: each signed page has its own time, which moves the start of the list; in the placeholder with cursor, write poll_time for time"))...)
}

// hasPlaceholder reports whether a single placeholder in url, query or body satisfies match.
func (s *spec) hasPlaceholder(match func(template) bool) bool {
	all := slices.Concat(slices.AppendSeq([]template{s.urlTemplate, s.Body.template}, maps.Values(s.Query))...)
	return slices.ContainsFunc(slices.Collect(slices.Chunk(all, 1)), match)
}

// usesPlaceholder reports whether a placeholder refers to the given field of requestEnv.
func (s *spec) usesPlaceholder(name string) bool {
	return s.Headers.Uses(name) || s.hasPlaceholder(func(t template) bool { return t.Uses(name) })
}

// describeQuery returns the query without a cursor, a time or the secrets of expressions. Stored hashes of the result
// identify what a spec requests, so it must not change between releases.
func (s *spec) describeQuery() string {
	if _, err := s.Body.template.Fill(requestEnv{}, s.Secrets); err != nil {
		return ""
	}
	query := url.Values{}
	for name, t := range s.Query {
		switch value, err := t.Fill(requestEnv{}, s.Secrets); {
		case err != nil:
			return ""
		case value != "":
			query.Set(name, value)
		}
	}
	return query.Encode()
}

// pageRequest is the request for one page.
type pageRequest struct {
	url    *url.URL
	body   []byte
	values requestEnv // of its placeholders
	isLink bool       // the server has named url
}

// newFiller returns the filler of one request.
func (pg *pager) newFiller(values requestEnv) placeholder.Filler[requestEnv] {
	return placeholder.Filler[requestEnv]{Values: values, Secrets: pg.spec.Secrets, Hidden: pg.hidden}
}

// buildRequest returns the request for values, including the parameters of the cursor and the page.
func (pg *pager) buildRequest(values requestEnv) (q pageRequest, err error) {
	s, filler := pg.spec, pg.newFiller(values)
	address, err := filler.FillURL(s.URL, s.urlTemplate)
	if err != nil {
		return q, err
	}
	q.url, err = url.Parse(address)
	if err != nil {
		return q, errors.New("parse url: malformed URL") // Check rejects such a URL
	}
	for _, name := range slices.Sorted(maps.Keys(s.Query)) {
		switch value, err := filler.FillParam(s.Query[name]); {
		case err != nil:
			return q, fmt.Errorf("query.%s: %w", name, err)
		case value != "":
			q.url = withQueryParam(q.url, name, value)
		}
	}
	body := s.Body.text
	if s.Body.template != nil {
		if body, err = filler.FillBody(s.Body.template, s.Headers.ContentType()); err != nil {
			return q, fmt.Errorf("body: %w", err)
		}
	}
	q.body, q.values = []byte(body), values
	if s.Cursor.Param != "" && values.Cursor != "" {
		q = q.withParam(s.Cursor.Param, values.Cursor)
	}
	if s.Pagination.Param != "" && values.Next != nil {
		q = q.withParam(s.Pagination.Param, values.Next)
	}
	return q, nil
}

// prepareRequest is the callback pull.Question.Prepare for the current page. It builds a signed request again with the
// present time: servers refuse a time that they have seen, or that has grown old behind host_limit or a slow sink.
func (pg *pager) prepareRequest(r *post.Request) error {
	values := pg.current.values
	if pg.spec.isSigned {
		values.Time = time.Now()
		if pg.number == 1 {
			values.PollTime = values.Time
			pg.first.values = values
		}
		q, err := pg.buildRequest(values)
		if err != nil {
			return err
		}
		r.Body = q.body
		if !pg.current.isLink {
			r.URL = q.url.String()
		}
	}
	r.FillHeader = func(h http.Header, to string) error {
		return pg.newFiller(values).FillHeaders(pg.spec.Headers, h, r.Method, to, r.Body)
	}
	return nil
}

// withParam returns r with one parameter set. If the body is a JSON object, the parameter is set as a member; a.b means
// member b of a. If the body did not have that member, the parameter is also set in the URL, because no standard
// defines where servers expect it.
func (r pageRequest) withParam(name string, value any) pageRequest {
	body, had := setMember(r.body, strings.Split(name, "."), value)
	r.body = body
	if !had {
		valueText, _ := pipeline.FormatScalar(value)
		r.url = withQueryParam(r.url, name, valueText)
	}
	return r
}

// setMember sets the member at path in a JSON object, and reports whether the member existed. It returns any other body
// unchanged.
func setMember(body []byte, path []string, value any) (changed []byte, had bool) {
	var members map[string]json.RawMessage
	if json.Unmarshal(body, &members) != nil || members == nil {
		return body, false
	}
	inner, exists := members[path[0]]
	var err error
	if len(path) > 1 {
		if !exists {
			return body, false
		}
		members[path[0]], had = setMember(inner, path[1:], value)
		if !had {
			return body, false
		}
	} else {
		members[path[0]], err = resources.EncodeJSON(value)
		if err != nil {
			return body, false
		}
	}
	if changed, err = resources.EncodeJSON(members); err != nil {
		return body, false
	}
	return changed, had || exists
}

// withQueryParam returns a copy of u with one query parameter set. The other parameters keep their exact text, because
// servers differ in how they parse a query.
func withQueryParam(u *url.URL, name, value string) *url.URL {
	others := slices.DeleteFunc(strings.Split(u.RawQuery, "&"), func(part string) bool {
		key, _, _ := strings.Cut(part, "=")
		key, err := url.QueryUnescape(key)
		return part == "" || err == nil && key == name
	})
	to := *u
	to.RawQuery = strings.Join(append(others, url.QueryEscape(name)+"="+url.QueryEscape(value)), "&")
	return &to
}

// findNumber returns the page number that a parameter has in the URL or the body; 1 if it has none.
func (r pageRequest) findNumber(param string) int {
	member := resources.ParseData(r.body)
	for name := range strings.SplitSeq(param, ".") {
		members, _ := member.(map[string]any)
		member = members[name]
	}
	inBody, _ := pipeline.FormatScalar(member)
	if number, err := strconv.Atoi(cmp.Or(r.url.Query().Get(param), inBody)); err == nil {
		return number
	}
	return 1
}
